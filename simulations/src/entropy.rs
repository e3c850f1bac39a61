//! Deterministic entropy: on simulation threads, the seed replaces the system's random numbers.
//!
//! The standard library's hash maps, `rand`'s thread generator and the runtime's `select!` are all
//! seeded by `getrandom(2)`. To control them, this program defines its own `getrandom`, and the build
//! script makes the dynamic linker prefer it. On other threads it reads from the system. tokio also mixes
//! a counter of the process into its seed, so all runtimes come from copies of one builder. This is the
//! only `unsafe` code in the repository, and only the simulator contains it: the node is linked without
//! this crate.
//!
//! macOS has two other functions for the same purpose, which the module `macos` replaces.

use std::cell::RefCell;
use std::fs::File;
use std::io::{self, Read};
use std::mem::ManuallyDrop;
use std::panic::resume_unwind;
use std::thread;

use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use tokio::runtime::{Builder, Runtime};

thread_local! {
    static STREAM: RefCell<Option<SmallRng>> = const { RefCell::new(None) };
}

/// Derives all random numbers that this thread requests from the system from `seed`.
///
/// Call it before the thread requests any, because hash maps, for example, keep their first random
/// numbers.
pub(crate) fn decide(seed: u64) {
    // References the function, so that no linker removes it.
    let own: extern "C" fn(*mut u8, usize, u32) -> isize = getrandom;
    std::hint::black_box(own);
    #[cfg(target_os = "macos")]
    std::hint::black_box([macos::getentropy, macos::generate_bytes]);
    STREAM.with_borrow_mut(|stream| *stream = Some(SmallRng::seed_from_u64(seed)));
}

/// Builds a runtime with paused time, whose generator begins in the same state every time. That generator
/// orders the branches of `select!` and the receivers of a `watch` channel, in libraries too.
///
/// tokio's own way to set the state, `Builder::rng_seed`, needs `--cfg tokio_unstable` in every build.
#[expect(unsafe_code, reason = "a builder cannot be cloned, and building advances its generator")]
pub(crate) fn runtime() -> io::Result<Runtime> {
    let prototype = prototype()?;
    // SAFETY: the prototype is never used or dropped, so what it owns stays valid. The copy is not dropped
    // either, and `build` changes only the generator, which is stored inline; it clones all else.
    // That depends on the version of tokio, which Cargo.toml therefore pins.
    let mut copy = ManuallyDrop::new(unsafe { std::ptr::read(prototype) });
    copy.build()
}

/// Takes the first value of tokio's counter for simulations, which is the same in every process. Call it if
/// another runtime is built before the first simulation.
pub(crate) fn reserve() -> io::Result<()> {
    prototype().map(drop)
}

fn prototype() -> io::Result<&'static Builder> {
    static PROTOTYPE: Mutex<Option<&'static Builder>> = Mutex::new(None);
    let mut prototype = PROTOTYPE.lock();
    if let Some(prototype) = *prototype {
        return Ok(prototype);
    }
    // A new thread has not requested random numbers yet.
    let creating = thread::Builder::new().spawn(|| {
        decide(0);
        let mut builder = Box::new(Builder::new_current_thread());
        builder.enable_time().start_paused(true);
        builder
    })?;
    let builder = creating.join().unwrap_or_else(|panic| resume_unwind(panic));
    Ok(prototype.insert(Box::leak(builder)))
}

/// Fills `buffer` from this thread's generator, if it has one, or from the system. Returns whether that
/// succeeded.
fn fill(buffer: &mut [u8]) -> bool {
    let decided = STREAM.try_with(|stream| {
        stream
            .try_borrow_mut()
            .ok()
            .and_then(|mut stream| stream.as_mut().map(|stream| stream.fill_bytes(buffer)))
    });
    if matches!(decided, Ok(Some(()))) {
        return true;
    }
    File::open("/dev/urandom").and_then(|mut system| system.read_exact(buffer)).is_ok()
}

/// Replaces the C library's `getrandom(2)` for all code in this process.
#[expect(unsafe_code, reason = "a function of the C library can only be replaced with unsafe code")]
#[unsafe(no_mangle)]
extern "C" fn getrandom(buffer: *mut u8, bytes: usize, _flags: u32) -> isize {
    let Ok(filled) = isize::try_from(bytes) else { return -1 };
    if buffer.is_null() {
        return -1;
    }
    // SAFETY: callers of getrandom(2) pass a writable buffer of `bytes` bytes.
    let buffer = unsafe { std::slice::from_raw_parts_mut(buffer, bytes) };
    if fill(buffer) { filled } else { -1 }
}

/// On macOS, aws-lc and mimalloc call the same functions as Rust code, whereas on Linux they call the kernel. When they
/// ask depends on other threads, so they must not advance the generator. The length of a request tells them apart.
/// aws-lc may also request 32 bytes, like `rand`, but only for a generator of the calling thread.
#[cfg(any(target_os = "macos", test))]
#[cfg_attr(target_os = "macos", expect(unsafe_code, reason = "it replaces functions of the C library"))]
mod macos {
    use super::{STREAM, getrandom};

    /// Seeds `rand`, and aws-lc.
    #[cfg_attr(target_os = "macos", unsafe(no_mangle))]
    pub(super) extern "C" fn getentropy(buffer: *mut u8, bytes: usize) -> i32 {
        fill(buffer, bytes, bytes != AWS_LC_SEED_BYTES)
    }

    /// Seeds the standard library's hash maps, and mimalloc. It must not allocate.
    #[cfg_attr(target_os = "macos", unsafe(export_name = "CCRandomGenerateBytes"))]
    pub(super) extern "C" fn generate_bytes(buffer: *mut u8, bytes: usize) -> i32 {
        fill(buffer, bytes, bytes == HASH_KEY_BYTES)
    }

    /// Returns 0 for success.
    fn fill(buffer: *mut u8, bytes: usize, is_seeded: bool) -> i32 {
        let set_aside = if is_seeded { None } else { STREAM.take() };
        let filled = getrandom(buffer, bytes, 0);
        if set_aside.is_some() {
            STREAM.set(set_aside);
        }
        if filled < 0 { -1 } else { 0 }
    }

    const AWS_LC_SEED_BYTES: usize = 48;
    const HASH_KEY_BYTES: usize = 16;
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    /// Returns the order of a hash set and a number from the thread's generator, both from a new thread.
    fn drawn(seed: Option<u64>) -> (Vec<u32>, u64) {
        let draw = move || {
            if let Some(seed) = seed {
                decide(seed);
            }
            ((0..64).collect::<HashSet<u32>>().into_iter().collect(), rand::rng().next_u64())
        };
        thread::spawn(draw).join().unwrap()
    }

    #[test]
    fn seed_determines_system_entropy_of_its_thread() {
        assert_eq!(drawn(Some(7)), drawn(Some(7)));
        assert_ne!(drawn(Some(7)).0, drawn(Some(8)).0);
        assert_ne!(drawn(Some(7)).1, drawn(Some(8)).1);
    }

    #[test]
    fn every_runtime_breaks_ties_in_the_same_way() {
        let ties = || {
            runtime().unwrap().block_on(async {
                let mut winners = Vec::new();
                for _ in 0..64 {
                    winners.push(tokio::select! { () = async {} => 1, () = async {} => 2 });
                }
                winners
            })
        };
        let first = ties();
        assert!(first.contains(&1) && first.contains(&2), "{first:?}");
        drop(Builder::new_current_thread().build().unwrap());
        assert_eq!(ties(), first);
    }

    #[test]
    fn c_libraries_do_not_advance_the_generator_on_macos() {
        let draw = |requests_of_c: usize| {
            decide(7);
            let (mut hash_keys, mut seed, mut other) = ([0; 16], [0; 32], [0; 48]);
            for _ in 0..requests_of_c {
                assert_eq!(macos::getentropy(other.as_mut_ptr(), 48), 0);
                assert_eq!(macos::generate_bytes(other.as_mut_ptr(), 32), 0);
            }
            assert_eq!(macos::generate_bytes(hash_keys.as_mut_ptr(), 16), 0);
            assert_eq!(macos::getentropy(seed.as_mut_ptr(), 32), 0);
            assert_ne!(seed, [0; 32]);
            (hash_keys, seed)
        };
        thread::spawn(move || assert_eq!(draw(0), draw(2))).join().unwrap();
    }

    #[test]
    fn other_threads_use_system_entropy() {
        assert_ne!(drawn(None).0, drawn(None).0);
        assert_ne!(drawn(None).1, drawn(None).1);
    }
}
