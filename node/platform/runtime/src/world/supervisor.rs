//! Notifies the process supervisor, systemd, by the protocol of `sd_notify(3)`.
//!
//! The crate `sd-notify` cannot send to abstract sockets, and blocks while the supervisor does not read.

use std::ffi::OsString;
use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::os::fd::BorrowedFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use rustix::time::{ClockId, clock_gettime};

use crate::os::{Native, Os};

/// The supervisor of this process, if there is one.
#[derive(Debug)]
pub struct Supervisor {
    socket: Option<(UnixDatagram, SocketAddr)>,
    watchdog: Option<Duration>,
}

/// A notification to the supervisor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SupervisorNotification {
    /// The node is ready, after its start or a reload.
    Ready,
    /// The node is reloading its files.
    Reloading,
    /// The node is stopping.
    Stopping,
    /// The node is alive.
    Alive,
    /// The node has taken the listeners that the previous process has [stored](Supervisor::store).
    ListenersTaken,
}

impl Supervisor {
    /// Returns the supervisor that the environment names. Fails if its socket cannot be used.
    pub fn from_environment() -> io::Result<Self> {
        let variable = |name| std::env::var_os(name);
        Self::named(variable("NOTIFY_SOCKET"), variable("WATCHDOG_USEC"), variable("WATCHDOG_PID"))
    }

    fn named(
        socket: Option<OsString>,
        watchdog_usec: Option<OsString>,
        watchdog_pid: Option<OsString>,
    ) -> io::Result<Self> {
        let Some(name) = socket.filter(|name| !name.is_empty()) else {
            return Ok(Self { socket: None, watchdog: None });
        };
        let address = match name.as_bytes() {
            [b'@', abstract_name @ ..] => Native::abstract_address(abstract_name)?,
            _ => SocketAddr::from_pathname(&name)?,
        };
        let text = |value: Option<OsString>| value.and_then(|value| value.into_string().ok());
        let for_this = text(watchdog_pid).is_none_or(|pid| pid == std::process::id().to_string());
        let usec =
            text(watchdog_usec).and_then(|usec| usec.parse().ok()).filter(|usec| *usec > 0 && for_this);
        let socket = UnixDatagram::unbound()?;
        // A supervisor that does not read must not block the node.
        socket.set_nonblocking(true)?;
        Ok(Self { socket: Some((socket, address)), watchdog: usec.map(Duration::from_micros) })
    }

    /// Returns how often to report that the node is alive: half of the time after which the supervisor
    /// kills it.
    pub fn watchdog_interval(&self) -> Option<Duration> {
        self.watchdog.map(|watchdog| watchdog / 2)
    }

    pub fn is_present(&self) -> bool {
        self.socket.is_some()
    }

    /// Asks the supervisor to keep `listeners` open, and to pass them to the next process. systemd closes them if the service
    /// stays stopped, or if its unit has no `FileDescriptorStoreMax=`.
    pub fn store(&self, listeners: &[BorrowedFd<'_>]) -> io::Result<()> {
        let Some((_, address)) = &self.socket else { return Ok(()) };
        let socket = UnixDatagram::unbound()?;
        socket.set_nonblocking(true)?;
        socket.connect_addr(address)?;
        let text = format!("FDSTORE=1\nFDNAME={STORED_NAME}");
        for descriptors in listeners.chunks(MESSAGE_DESCRIPTORS_MAX) {
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MESSAGE_DESCRIPTORS_MAX))];
            let mut rights = SendAncillaryBuffer::new(&mut space);
            rights.push(SendAncillaryMessage::ScmRights(descriptors));
            sendmsg(&socket, &[IoSlice::new(text.as_bytes())], &mut rights, SendFlags::empty())?;
        }
        Ok(())
    }

    /// Sends a notification, if there is a supervisor.
    pub fn notify(&self, notice: SupervisorNotification) -> io::Result<()> {
        let Some((socket, address)) = &self.socket else { return Ok(()) };
        socket.send_to_addr(notice.text().as_bytes(), address).map(drop)
    }
}

impl SupervisorNotification {
    fn text(self) -> String {
        match self {
            Self::Ready => "READY=1".to_owned(),
            Self::Reloading => {
                let now = clock_gettime(ClockId::Monotonic);
                let micros = i128::from(now.tv_sec) * 1_000_000 + i128::from(now.tv_nsec) / 1_000;
                format!("RELOADING=1\nMONOTONIC_USEC={micros}")
            }
            Self::Stopping => "STOPPING=1".to_owned(),
            Self::Alive => "WATCHDOG=1".to_owned(),
            Self::ListenersTaken => format!("FDSTOREREMOVE=1\nFDNAME={STORED_NAME}"),
        }
    }
}

/// The name of stored listeners in `LISTEN_FDNAMES`.
pub(super) const STORED_NAME: &str = "stored-listener";
/// The limit of Linux.
const MESSAGE_DESCRIPTORS_MAX: usize = 253;

#[cfg(test)]
mod tests {
    use super::*;

    fn named(socket: &str, usec: Option<&str>, pid: Option<&str>) -> Supervisor {
        let text = |value: Option<&str>| value.map(OsString::from);
        Supervisor::named(Some(socket.into()), text(usec), text(pid)).unwrap()
    }

    fn received(listener: &UnixDatagram) -> String {
        let mut bytes = [0; 256];
        let length = listener.recv(&mut bytes).unwrap();
        String::from_utf8_lossy(&bytes[..length]).into_owned()
    }

    #[test]
    #[cfg_attr(any(not(target_os = "linux"), feature = "portable"), ignore = "needs abstract sockets")]
    fn notifications_arrive_at_path_and_abstract_name() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("notify");
        let at_path = UnixDatagram::bind(&path).unwrap();
        named(path.to_str().unwrap(), None, None).notify(SupervisorNotification::Ready).unwrap();
        assert_eq!(received(&at_path), "READY=1");

        let name = format!("graticule-test-{}", std::process::id());
        let address = Native::abstract_address(name.as_bytes()).unwrap();
        let abstract_one = UnixDatagram::bind_addr(&address).unwrap();
        let supervisor = named(&format!("@{name}"), None, None);
        supervisor.notify(SupervisorNotification::Reloading).unwrap();
        let text = received(&abstract_one);
        let micros = text.strip_prefix("RELOADING=1\nMONOTONIC_USEC=").unwrap();
        assert!(micros.parse::<u64>().unwrap() > 0, "{text}");
        supervisor.notify(SupervisorNotification::Alive).unwrap();
        assert_eq!(received(&abstract_one), "WATCHDOG=1");
    }

    #[test]
    fn watchdog_interval_is_half_its_timeout_if_set_for_this_process() {
        let own = std::process::id().to_string();
        let interval = |usec, pid| named("/run/notify", usec, pid).watchdog_interval();
        assert_eq!(interval(Some("3000000"), None), Some(Duration::from_millis(1_500)));
        assert_eq!(interval(Some("3000000"), Some(&own)), Some(Duration::from_millis(1_500)));
        for (usec, pid) in [(None, None), (Some("0"), None), (Some("x"), None), (Some("3000000"), Some("1"))]
        {
            assert_eq!(interval(usec, pid), None, "{usec:?} {pid:?}");
        }
    }

    #[test]
    fn notification_fails_only_if_supervisor_is_unreachable() {
        let no_supervisor = Supervisor::named(None, Some("1".into()), None).unwrap();
        assert_eq!(no_supervisor.watchdog_interval(), None);
        no_supervisor.notify(SupervisorNotification::Ready).unwrap();
        assert!(named("/nowhere/at/all", None, None).notify(SupervisorNotification::Ready).is_err());
    }
}
