//! The machine's files.

use std::fs::{self, DirEntry, File, Metadata, TryLockError};
use std::io::{self, Read, Write};
use std::os::unix::fs::{FileExt, FileTypeExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use aws_lc_rs::digest::{Context, SHA256};
use graticule_node_base::size_limit::check_length;
use graticule_node_base::text::sip_hash;
use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
use rustix::io::Errno;

use super::{Disk, DiskFile};

/// The file system.
#[derive(Debug)]
pub(super) struct SystemDisk;

impl Disk for SystemDisk {
    fn read(&self, path: &Path, bytes_max: usize) -> io::Result<Vec<u8>> {
        let mut file = open(path, bytes_max)?;
        // Allocates the whole length at once: a growing buffer would copy a large file repeatedly, and
        // end up at up to twice its length.
        let length = usize::try_from(file.get_ref().metadata()?.len()).unwrap_or(bytes_max).min(bytes_max);
        let mut contents = Vec::with_capacity(length + 1);
        file.read_to_end(&mut contents)?;
        check_length(contents.len(), bytes_max)?;
        Ok(contents)
    }

    fn digest(&self, path: &Path, bytes_max: usize) -> io::Result<[u8; 32]> {
        let mut file = open(path, bytes_max)?;
        let mut digest = Context::new(&SHA256);
        let mut buffer = vec![0; DIGEST_BUFFER_BYTES];
        let mut length = 0;
        loop {
            match file.read(&mut buffer) {
                Ok(0) => break,
                Ok(bytes) => {
                    digest.update(&buffer[..bytes]);
                    length += bytes;
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        check_length(length, bytes_max)?;
        let digest = digest.finish();
        Ok(std::array::from_fn(|at| digest.as_ref()[at]))
    }

    fn replace(&self, path: &Path, contents: &[u8]) -> io::Result<()> {
        let mut file = tempfile::NamedTempFile::new_in(parent(path))?;
        file.write_all(contents)?;
        file.as_file().sync_all()?;
        file.persist(path).map_err(|error| error.error)?;
        File::open(parent(path))?.sync_all()
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        let entries = fs::read_dir(directory)?.collect::<io::Result<Vec<_>>>()?;
        let mut paths: Vec<_> =
            entries.iter().filter(|entry| !is_editor_lock(entry)).map(DirEntry::path).collect();
        // The paths differ only in their last component. Comparing them component by component takes ten
        // times as long.
        paths.sort_unstable_by(|a, b| a.as_os_str().cmp(b.as_os_str()));
        Ok(paths)
    }

    fn stamp(&self, path: &Path) -> io::Result<u64> {
        let metadata = fs::metadata(path)?;
        // A program can set the modification time of a file, but not its change time.
        let change = (metadata.ctime(), metadata.ctime_nsec());
        let modification = (metadata.mtime(), metadata.mtime_nsec());
        Ok(sip_hash((file_id(&metadata), metadata.len(), modification, change)))
    }

    fn directory_id(&self, path: &Path) -> io::Result<u64> {
        Ok(sip_hash(file_id(&fs::metadata(path)?)))
    }

    fn create_directory(&self, path: &Path) -> io::Result<()> {
        fs::create_dir_all(path)
    }

    fn rename(&self, path: &Path, new: &Path) -> io::Result<()> {
        fs::rename(path, new)?;
        File::open(parent(new))?.sync_all()
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)?;
        File::open(parent(path))?.sync_all()
    }

    fn append(&self, path: &Path) -> io::Result<Box<dyn Write + Send>> {
        // `/dev/stdout` is standard output even if it leads to a pipe.
        if path == Path::new("-") || path == Path::new("/dev/stdout") {
            return Ok(Box::new(io::stdout()));
        }
        Ok(Box::new(open_to_append(path)?))
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        let mut options = File::options();
        let file = options.read(true).write(true).create(true).truncate(false).mode(0o600).open(path)?;
        let metadata = file.metadata()?;
        if !metadata.is_file() {
            return Err(not_regular());
        }
        match file.try_lock() {
            // Another process may have replaced the file before it was locked here.
            Ok(()) if file_id(&fs::metadata(path)?) == file_id(&metadata) => {}
            Ok(()) | Err(TryLockError::WouldBlock) => {
                return Err(io::Error::new(io::ErrorKind::ResourceBusy, "open in another process"));
            }
            Err(TryLockError::Error(error)) => return Err(error),
        }
        // The file may be new.
        File::open(parent(path))?.sync_all()?;
        Ok(Box::new(SystemFile(file)))
    }
}

/// An open file, locked until it is closed.
#[derive(Debug)]
struct SystemFile(File);

impl DiskFile for SystemFile {
    fn read_exact_at(&self, buffer: &mut [u8], position: u64) -> io::Result<()> {
        self.0.read_exact_at(buffer, position)
    }

    fn write_all_at(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        self.0.write_all_at(bytes, position)
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        self.0.set_len(length)
    }

    fn sync(&self) -> io::Result<()> {
        self.0.sync_data()
    }
}

/// Returns the directory of a file; a bare name is in the working directory.
fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn not_regular() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, "not a regular file")
}

/// Opens a regular file, of which at most one byte more than `bytes_max` can be read.
fn open(path: &Path, bytes_max: usize) -> io::Result<io::Take<File>> {
    // Opening a pipe would block until another process opens its other end.
    if !fs::metadata(path)?.is_file() {
        return Err(not_regular());
    }
    Ok(File::open(path)?.take(bytes_max as u64 + 1))
}

/// Returns whether a directory entry is the lock that an editor creates for an open file: a hidden
/// symlink that leads nowhere.
fn is_editor_lock(entry: &DirEntry) -> bool {
    entry.file_name().as_encoded_bytes().starts_with(b".")
        && fs::metadata(entry.path()).is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
}

/// Returns the file system and inode, which identify a file.
fn file_id(metadata: &Metadata) -> (u64, u64) {
    (metadata.dev(), metadata.ino())
}

/// Opens a file for appending. Never blocks, as opening a pipe for writing otherwise does until another
/// process reads it.
fn open_to_append(path: &Path) -> io::Result<File> {
    let odd = || io::Error::new(io::ErrorKind::InvalidInput, "not a regular file or device");
    let mut options = File::options();
    // The file may contain addresses of clients, and paths.
    options.create(true).append(true).mode(0o640).custom_flags(OFlags::NONBLOCK.bits().cast_signed());
    let file = options.open(path).map_err(|error| {
        if error.raw_os_error() == Some(Errno::NXIO.raw_os_error()) { odd() } else { error }
    })?;
    let kind = file.metadata()?.file_type();
    if !(kind.is_file() || kind.is_char_device()) {
        return Err(odd());
    }
    // Only opening the file must not block.
    fcntl_setfl(&file, fcntl_getfl(&file)? - OFlags::NONBLOCK)?;
    Ok(file)
}

/// The size of the buffer for computing a file's digest.
const DIGEST_BUFFER_BYTES: usize = 64 * 1024;

#[cfg(test)]
mod tests;
