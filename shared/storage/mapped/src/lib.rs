//! Files that are only replaced as a whole: atomic replacement, and memory mapping. The kernel reads the pages of a mapped file on access, and
//! reclaims them when memory is short.
//!
//! Mapping needs `unsafe` code. A mapped file must not be truncated: the next access after its end would terminate the
//! process with SIGBUS. Map only files that are never modified, only replaced as a whole. Removed files remain readable until they are
//! unmapped.

use bytes::Bytes;
use memmap2::{Mmap, UncheckedAdvice};
use std::fs::{File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;

/// Replaces a file atomically, and creates its folder if necessary. Only the current user can read the file.
///
/// The file is not synced to disk. After a power failure it may be empty or incomplete, so its reader must be able to detect that.
///
/// # Errors
/// The I/O error. The previous file is unchanged.
pub fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    std::fs::create_dir_all(folder(path))?;
    let mut file = tempfile::NamedTempFile::new_in(folder(path))?;
    file.write_all(content)?;
    file.persist(path)?;
    Ok(())
}

/// Replaces a file atomically with a file that has these permissions and is synced to disk. Does not write if the content is unchanged.
///
/// # Errors
/// The I/O error. The previous file is unchanged.
pub fn replace_synced(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    let permissions = Permissions::from_mode(mode);
    if std::fs::read(path).is_ok_and(|old| old == content) {
        if std::fs::metadata(path)?.permissions().mode() & 0o777 != mode {
            std::fs::set_permissions(path, permissions)?;
        }
        return Ok(());
    }
    let mut file = tempfile::NamedTempFile::new_in(folder(path))?;
    file.write_all(content)?;
    file.as_file().sync_all()?;
    file.as_file().set_permissions(permissions)?;
    file.persist(path)?;
    Ok(())
}

fn folder(path: &Path) -> &Path {
    path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// A mapped file.
#[derive(Debug, Clone)]
pub struct Mapped(Arc<Mmap>);

impl Mapped {
    /// Maps a file, which must meet the conditions above.
    ///
    /// # Errors
    /// The I/O error if the file cannot be opened or mapped.
    #[allow(unsafe_code, reason = "see SAFETY")]
    pub fn open(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        // SAFETY: the file is not modified while it is mapped, which is a condition of this crate.
        let map = unsafe { Mmap::map(&file)? };
        Ok(Self(Arc::new(map)))
    }

    /// Returns the content of the file. The file stays mapped as long as any part of the content is in use.
    pub fn bytes(&self) -> Bytes {
        Bytes::from_owner(Owner(Arc::clone(&self.0)))
    }

    /// Releases the memory of the file. It is read again on the next access.
    #[allow(unsafe_code, reason = "see SAFETY")]
    pub fn release(&self) {
        // SAFETY: the file is not modified, so that its pages have the same content when they are read again.
        let _ = unsafe { self.0.unchecked_advise(UncheckedAdvice::DontNeed) };
    }
}

struct Owner(Arc<Mmap>);

impl AsRef<[u8]> for Owner {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_replaced_atomically() -> io::Result<()> {
        let folder = tempfile::tempdir()?;
        let path = folder.path().join("out.yml");
        let mode = || std::fs::metadata(&path).map(|metadata| metadata.permissions().mode() & 0o777);
        replace_synced(&path, b"one", 0o644)?;
        replace_synced(&path, b"two", 0o600)?;
        assert_eq!((std::fs::read(&path)?, mode()?), (b"two".to_vec(), 0o600));
        replace_synced(&path, b"two", 0o640)?;
        assert_eq!(mode()?, 0o640);
        replace(&path, b"three")?;
        assert_eq!((std::fs::read(&path)?, mode()?), (b"three".to_vec(), 0o600));
        assert_eq!(std::fs::read_dir(folder.path())?.count(), 1, "no temporary file is left");
        replace(&folder.path().join("a/b"), b"")
    }

    #[test]
    fn mapped_files_are_readable_after_release_and_removal() -> io::Result<()> {
        let folder = tempfile::tempdir()?;
        let path = folder.path().join("file");
        let content: Vec<u8> = (0..100_000u32).flat_map(u32::to_le_bytes).collect();
        std::fs::write(&path, &content)?;
        let mapped = Mapped::open(&path)?;
        let bytes = mapped.bytes();
        assert_eq!(bytes, content);
        mapped.release();
        std::fs::remove_file(&path)?;
        let part = bytes.slice(4_000..4_004);
        drop((mapped, bytes));
        assert_eq!(part[..], 1_000u32.to_le_bytes());
        assert!(Mapped::open(&path).is_err());
        std::fs::write(&path, [])?;
        assert_eq!(Mapped::open(&path)?.bytes(), Bytes::new());
        Ok(())
    }
}
