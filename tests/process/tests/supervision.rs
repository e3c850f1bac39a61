//! Notifications for a supervisor, and reloads of changed files.

use std::fs;
use std::io::{ErrorKind, Write};
use std::os::unix::net::UnixDatagram;
use std::process::Command;
use std::time::Duration;

use graticule_node_api::client;
use graticule_tests::{EU_CENTRAL, Fleet, Node, Plan, US_EAST, eventually, run_test};

#[test]
fn supervisor_is_notified_of_all_states() {
    run_test(Duration::from_mins(1), async {
        let mut fleet = prepared().await;
        let path = fleet.scratch("notify");
        let supervisor = UnixDatagram::bind(&path).expect("a socket");
        supervisor.set_nonblocking(true).expect("a socket that does not block");
        fleet.nodes[1].start();
        let node = &mut fleet.nodes[0];
        node.set_variable("NOTIFY_SOCKET", path.to_str().expect("a path in UTF-8"));
        node.set_variable("WATCHDOG_USEC", "400000");
        node.set("drain.delay=500ms");
        node.start();

        // The watchdog has a timeout of 400 ms.
        assert_eq!(next(&supervisor).await, "READY=1");
        assert!(node.is_ready().await, "it was notified too early");
        for _ in 0..3 {
            assert_eq!(next(&supervisor).await, "WATCHDOG=1");
        }
        node.signal("HUP");
        let reloading = next_but_alive(&supervisor).await;
        assert!(reloading.starts_with("RELOADING=1\nMONOTONIC_USEC="), "{reloading}");
        assert_eq!(next_but_alive(&supervisor).await, "READY=1");
        node.signal("TERM");
        assert_eq!(next_but_alive(&supervisor).await, "STOPPING=1");
        assert!(node.until_ended(Duration::from_secs(10)).await.success());
    });
}

#[test]
fn hangup_during_the_start_does_not_stop_a_node() {
    run_test(Duration::from_mins(1), async {
        let mut fleet = prepared().await;
        let node = &mut fleet.nodes[0];
        let text = fs::read_to_string(node.configuration()).expect("a configuration");
        fs::remove_file(node.configuration()).expect("to be replaced");
        let made = Command::new("mkfifo").arg(node.configuration()).status().expect("mkfifo");
        assert!(made.success());
        node.start();
        // This blocks until the node opens the pipe. The node then reads until the pipe is closed.
        let path = node.configuration();
        let opening = tokio::task::spawn_blocking(move || fs::File::options().write(true).open(path));
        let mut pipe = opening.await.expect("no panic").expect("a reader");
        node.signal("HUP");
        tokio::time::sleep(Duration::from_millis(100)).await;
        pipe.write_all(text.as_bytes()).expect("a node that reads");
        drop(pipe);
        eventually("the node is running", Duration::from_secs(10), async || logged(node, "started")).await;
        assert!(node.is_running());
    });
}

#[test]
fn log_level_is_reloaded_and_other_changes_are_named() {
    run_test(Duration::from_mins(1), async {
        let mut fleet = prepared().await;
        let node = &mut fleet.nodes[0];
        node.start();
        eventually("the node is running", Duration::from_secs(10), async || logged(node, "started")).await;
        assert!(!node.log().contains("DEBUG"), "{}", node.log());
        write(node, |text| {
            text.replace("level = \"info\"", "level = \"debug\"") + "\n[drain]\ndelay = \"2s\"\n"
        });
        node.signal("HUP");
        eventually("it reloads", Duration::from_secs(2), async || logged(node, "configuration reloaded"))
            .await;
        eventually("the other settings are logged", Duration::from_secs(2), async || {
            logged(node, "need a restart settings=drain.delay")
        })
        .await;
        // Its seed is not running. Only this level logs every failed attempt.
        eventually("the new level applies", Duration::from_secs(15), async || logged(node, "DEBUG")).await;

        // Changes are also detected without a signal. An invalid configuration is not applied.
        write(node, |text| text.replace("level = \"debug\"", "level = \"loud\""));
        eventually("the error is logged", Duration::from_secs(5), async || logged(node, "found `loud`"))
            .await;
        eventually("no reload", Duration::from_secs(2), async || logged(node, "the old one stays")).await;
        assert!(node.is_running());
    });
}

#[test]
fn hangup_reloads_documents_and_certificates() {
    run_test(Duration::from_mins(1), async {
        let mut fleet = prepared().await;
        fleet.nodes[0].start();
        let node = &fleet.nodes[0];
        eventually("the node is running", Duration::from_secs(10), async || logged(node, "started")).await;
        let issued = fleet.issue(&node.region, &node.name, &fleet.scratch("new"));
        for (from, to) in [(&issued.certificate, "pem"), (&issued.key, "key")] {
            fs::copy(from, fleet.scratch(&node.name).join(format!("{}.{to}", node.name))).expect("a copy");
        }
        let document = fleet.documents().join("fleet.toml");
        let text = fs::read_to_string(&document).expect("the fleet document");
        fs::write(&document, text.replace("version = 1", "version = 2")).expect("a new version");
        node.signal("HUP");
        eventually("everything is reloaded", Duration::from_secs(3), async || {
            logged(node, "SIGHUP: looking for changed files")?;
            logged(node, "certificates reloaded")?;
            logged(node, "documents activated version=2")
        })
        .await;
    });
}

#[test]
fn blocked_log_does_not_block_a_node() {
    run_test(Duration::from_mins(1), async {
        let mut fleet = prepared().await;
        let (unread, log) = std::io::pipe().expect("a pipe");
        let mut filler = log.try_clone().expect("a pipe");
        // This keeps the pipe full until its reading end is closed.
        let filling = std::thread::spawn(move || while filler.write_all(&[b'.'; 4096]).is_ok() {});
        tokio::time::sleep(Duration::from_millis(200)).await;
        let node = &mut fleet.nodes[0];
        node.set("drain.delay=0ms");
        node.start_logging_to(log);
        eventually("a response", Duration::from_secs(10), async || node.call(&client::health()).await).await;
        node.signal("TERM");
        assert!(node.until_ended(Duration::from_secs(10)).await.success());
        drop(unread);
        filling.join().expect("the filling ends");
    });
}

#[test]
fn refused_document_fails_the_reload_and_the_check() {
    run_test(Duration::from_mins(1), async {
        let mut fleet = prepared().await;
        let directory = fleet.scratch("run");
        fs::create_dir(&directory).expect("a directory");
        let result = directory.join("refused");
        let document = fleet.documents().join("tenants/globe.toml");
        let valid = fs::read_to_string(&document).expect("a document");
        let node = &mut fleet.nodes[0];
        node.set_variable("RUNTIME_DIRECTORY", directory.to_str().expect("a path in UTF-8"));
        node.start();
        let written =
            || eventually("a result", Duration::from_secs(15), async || fs::read_to_string(&result));
        assert_eq!(written().await, "");
        for (text, is_valid) in [("residency = 1", false), (valid.as_str(), true)] {
            fs::write(&document, text).expect("the document is written");
            fs::remove_file(&result).expect("an earlier result");
            node.signal("HUP");
            let refused = written().await;
            assert_eq!(
                (refused.is_empty(), refused.contains("globe.toml:")),
                (is_valid, !is_valid),
                "{refused}"
            );

            let mut check = Command::new(graticule_tests::graticule());
            let checked = check
                .args(["node", "--check", "--config"])
                .arg(node.configuration())
                .output()
                .expect("it runs");
            let errors = String::from_utf8_lossy(&checked.stderr);
            assert_eq!(
                (checked.status.success(), errors.contains("globe.toml:")),
                (is_valid, !is_valid),
                "{errors}"
            );
        }
    });
}

#[test]
fn check_fails_for_an_address_of_another_machine() {
    run_test(Duration::from_mins(1), async {
        let fleet = prepared().await;
        let mut check = Command::new(graticule_tests::graticule());
        check.args(["node", "--check", "--set", "ingress.http=192.0.2.99:80", "--config"]);
        let checked = check.arg(fleet.nodes[0].configuration()).output().expect("it runs");
        let errors = String::from_utf8_lossy(&checked.stderr);
        assert!(!checked.status.success() && errors.contains("192.0.2.99:80"), "{errors}");
    });
}

/// Prepares two nodes of one fleet, but does not start them.
async fn prepared() -> Fleet {
    let plan = Plan::new([EU_CENTRAL, US_EAST])
        .tenant("globe", "[[match]]\nhost = \"globe.example\"\n[residency]\nallow = [\"any\"]");
    Fleet::prepare(plan).await
}

fn write(node: &Node, change: impl Fn(String) -> String) {
    let text = fs::read_to_string(node.configuration()).expect("the node's configuration");
    fs::write(node.configuration(), change(text)).expect("the configuration is written");
}

fn logged(node: &Node, text: &str) -> Result<(), String> {
    let log = node.log();
    if log.contains(text) { Ok(()) } else { Err(format!("no `{text}`")) }
}

/// Returns the next notification.
async fn next(supervisor: &UnixDatagram) -> String {
    eventually("the node sends a notification", Duration::from_secs(15), async || {
        let mut bytes = [0; 256];
        match supervisor.recv(&mut bytes) {
            Ok(length) => Ok(String::from_utf8_lossy(&bytes[..length]).into_owned()),
            Err(error) if error.kind() == ErrorKind::WouldBlock => Err("nothing"),
            Err(error) => panic!("the supervisor's socket: {error}"),
        }
    })
    .await
}

async fn next_but_alive(supervisor: &UnixDatagram) -> String {
    loop {
        let said = next(supervisor).await;
        if said != "WATCHDOG=1" {
            return said;
        }
    }
}
