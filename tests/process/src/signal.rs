//! Sends signals to the processes that tests have started.

use rustix::process::{Pid, Signal, kill_process};

/// Sends a signal, such as `TERM`, to a process, which must exist.
pub fn send_signal(pid: u32, name: &str) {
    let signal = match name {
        "CONT" => Signal::CONT,
        "HUP" => Signal::HUP,
        "INT" => Signal::INT,
        "KILL" => Signal::KILL,
        "STOP" => Signal::STOP,
        "TERM" => Signal::TERM,
        "USR1" => Signal::USR1,
        _ => panic!("unknown signal {name}; add it to tests/process/src/signal.rs"),
    };
    let process = i32::try_from(pid).ok().and_then(Pid::from_raw).expect("a process id");
    kill_process(process, signal).unwrap_or_else(|error| panic!("cannot send {name} to {pid}: {error}"));
}
