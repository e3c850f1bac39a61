//! Tests of access to the file system.

#![expect(clippy::disallowed_methods, reason = "they test the disk")]

use std::os::unix::fs::symlink;

use rustix::fs::{CWD, FileType, Mode, mknodat};

use super::*;

#[test]
fn file_over_size_limit_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("file");
    fs::write(&path, b"four").unwrap();
    assert_eq!(SystemDisk.read(&path, 4).unwrap(), b"four");
    assert_eq!(SystemDisk.read(&path, 3).unwrap_err().kind(), io::ErrorKind::FileTooLarge);
}

#[test]
fn pipes_devices_and_directories_are_not_read() {
    let directory = tempfile::tempdir().unwrap();
    let pipe = directory.path().join("pipe");
    mknodat(CWD, &pipe, FileType::Fifo, Mode::RUSR, 0).unwrap();
    let link = directory.path().join("link");
    symlink(&pipe, &link).unwrap();
    for odd in [pipe.as_path(), &link, Path::new("/dev/zero"), directory.path()] {
        let error = SystemDisk.read(odd, 1_000).unwrap_err();
        assert_eq!(error.to_string(), "not a regular file", "{}", odd.display());
    }
}

#[test]
fn directory_listing_is_sorted_and_includes_special_files() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    for name in ["b.toml", "a.toml"] {
        fs::write(path(name), "").unwrap();
    }
    fs::create_dir(path("c.toml")).unwrap();
    mknodat(CWD, path("d.toml"), FileType::Fifo, Mode::RUSR, 0).unwrap();
    symlink("c.toml", path("e.toml")).unwrap();
    let listed = SystemDisk.list(directory.path()).unwrap();
    assert_eq!(listed, ["a.toml", "b.toml", "c.toml", "d.toml", "e.toml"].map(path));
    for entry in &listed[2..] {
        assert_eq!(SystemDisk.read(entry, 9).unwrap_err().to_string(), "not a regular file");
    }
}

#[test]
fn unreachable_symlink_is_listed_and_fails_to_read() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    symlink("nowhere", path("dangling.toml")).unwrap();
    symlink("loop.toml", path("loop.toml")).unwrap();
    // The lock that an editor creates for an open file.
    symlink("user@host.4711:1700000000", path(".#dangling.toml")).unwrap();
    let listed = SystemDisk.list(directory.path()).unwrap();
    assert_eq!(listed, ["dangling.toml", "loop.toml"].map(path));
    assert_eq!(SystemDisk.read(&listed[0], 9).unwrap_err().kind(), io::ErrorKind::NotFound);
    assert!(SystemDisk.read(&listed[1], 9).is_err());
}

#[test]
fn stamp_differs_for_files_of_same_length_and_modification_time() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    for name in ["a", "b"] {
        let mut file = File::create(path(name)).unwrap();
        file.write_all(name.as_bytes()).unwrap();
        file.set_modified(std::time::UNIX_EPOCH).unwrap();
    }
    let stamp = |name| SystemDisk.stamp(&path(name)).unwrap();
    let before = stamp("a");
    assert_eq!(stamp("a"), before);
    fs::rename(path("b"), path("a")).unwrap();
    assert_ne!(stamp("a"), before);
}

#[test]
fn directory_number_changes_only_if_directory_is_replaced() {
    let home = tempfile::tempdir().unwrap();
    let path = |name: &str| home.path().join(name);
    fs::create_dir(path("a")).unwrap();
    let before = SystemDisk.directory_id(&path("a")).unwrap();
    fs::write(path("a/file"), "").unwrap();
    assert_eq!(SystemDisk.directory_id(&path("a")).unwrap(), before);
    fs::rename(path("a"), path("b")).unwrap();
    fs::create_dir(path("a")).unwrap();
    assert_ne!(SystemDisk.directory_id(&path("a")).unwrap(), before);
}

#[test]
fn digest_matches_contents_and_has_same_limit_as_read() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("file");
    let contents = vec![7; 3 * DIGEST_BUFFER_BYTES + 1];
    fs::write(&path, &contents).unwrap();
    assert_eq!(SystemDisk.digest(&path, contents.len()).unwrap(), crate::world::sha256(&contents));
    let error = SystemDisk.digest(&path, contents.len() - 1).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::FileTooLarge);
}

#[test]
fn pipes_and_sockets_are_not_appended_to() {
    let directory = tempfile::tempdir().unwrap();
    let pipe = directory.path().join("pipe");
    mknodat(CWD, &pipe, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0).unwrap();
    let refused = || SystemDisk.append(&pipe).err().map(|error| error.kind());
    assert_eq!(refused(), Some(io::ErrorKind::InvalidInput), "without waiting for a reader");
    let reader = File::options().read(true).write(true).open(&pipe).unwrap();
    assert_eq!(refused(), Some(io::ErrorKind::InvalidInput));
    drop(reader);
    let socket = directory.path().join("socket");
    let _listener = std::os::unix::net::UnixListener::bind(&socket).unwrap();
    assert_eq!(SystemDisk.append(&socket).err().unwrap().kind(), io::ErrorKind::InvalidInput);
}

#[test]
fn files_and_devices_are_appended_to() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("file");
    for line in ["one\n", "two\n"] {
        SystemDisk.append(&path).unwrap().write_all(line.as_bytes()).unwrap();
    }
    assert_eq!(fs::read_to_string(&path).unwrap(), "one\ntwo\n");
    for device in ["/dev/null", "/dev/stdout", "-"] {
        assert!(SystemDisk.append(Path::new(device)).is_ok(), "{device}");
    }
}

#[test]
fn opened_file_is_changed_at_any_position() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("file");
    let file = SystemDisk.open(&path).unwrap();
    file.set_length(4).unwrap();
    file.write_all_at(b"12", 1).unwrap();
    file.write_all_at(b"3", 4).unwrap();
    file.sync().unwrap();
    let mut read = [0; 3];
    file.read_exact_at(&mut read, 2).unwrap();
    assert_eq!((file.length().unwrap(), &read), (5, b"2\x003"));
    assert_eq!(file.read_exact_at(&mut read, 3).unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
    assert_eq!(fs::read(&path).unwrap(), b"\x0012\x003");
}

#[test]
fn opened_file_is_locked_until_it_is_closed() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("file");
    let file = SystemDisk.open(&path).unwrap();
    assert_eq!(SystemDisk.open(&path).unwrap_err().kind(), io::ErrorKind::ResourceBusy);
    drop(file);
    SystemDisk.open(&path).unwrap();
    assert!(SystemDisk.open(directory.path()).is_err());
    assert_eq!(SystemDisk.open(Path::new("/dev/null")).unwrap_err().kind(), io::ErrorKind::InvalidInput);
}
