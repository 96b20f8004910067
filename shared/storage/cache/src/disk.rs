//! A cache on a local disk. Records are appended to files, and the oldest file is deleted when the cache is full. The files are reused
//! after a restart.
//!
//! A record contains its key and a value with a checksum from [`outer`](super::outer). Incomplete, foreign or outdated records are treated
//! as missing.

use super::outer::{Backend, Outer, Watch, Writes, reason};
use crate::SETS_AT_ONCE;
use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::fs::{File, OpenOptions};
use std::io::{Error, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::time::Instant;
use xxhash_rust::xxh64::xxh64;

/// First bytes of a record, which include the version of the format.
const MAGIC: [u8; 4] = *b"fvr1";
/// Size of a record's header: magic bytes, length of the key, length of the value, hash of these and the key.
const HEAD: usize = 4 + 2 + 4 + 8;
/// Maximum length of a key, in bytes.
const MAX_NAME_LEN: usize = 256;
/// Approximate number of files. When the cache is full, the oldest one is deleted.
const FILES: u64 = 32;
/// Maximum size of a file, in bytes.
const MAX_FILE_BYTES: u64 = 1 << 30;
const EXTENSION: &str = "farview-cache";

/// A cache in a folder.
#[derive(Debug)]
pub(crate) struct Disk {
    /// `None` while the folder is being read, or while another process uses it.
    records: Arc<Mutex<Option<Records>>>,
    watch: Watch,
}

impl Disk {
    /// Opens the cache in a folder, which is created if necessary. Existing records are read in the background, as soon as no other process
    /// uses the folder.
    ///
    /// # Errors
    /// If the folder cannot be created or is not writable.
    pub(crate) fn open(folder: &Path, max_bytes: u64, watch: Watch) -> std::io::Result<Self> {
        std::fs::create_dir_all(folder)?;
        let lock = OpenOptions::new().create(true).truncate(false).write(true).open(folder.join("lock"))?;
        let records = Arc::new(Mutex::new(None));
        let shared = Arc::downgrade(&records);
        let folder = folder.to_owned();
        std::thread::Builder::new().name("disk-cache".to_owned()).spawn(move || {
            if lock.try_lock().is_err() {
                tracing::warn!(folder = %folder.display(), "another process uses the folder of the disk cache, waiting for it");
            }
            let found = lock.lock().and_then(|()| Records::open(&folder, max_bytes, lock));
            match (found, shared.upgrade()) {
                (Ok(found), Some(records)) => *records.lock() = Some(found),
                (Err(error), Some(_)) => tracing::warn!(%error, folder = %folder.display(), "cannot open the disk cache, continuing without it"),
                (_, None) => {}
            }
        })?;
        Ok(Self { records, watch })
    }
}

#[async_trait]
impl Backend for Disk {
    async fn get(&self, names: &[String]) -> Vec<Option<Bytes>> {
        let records = Arc::clone(&self.records);
        let names = names.to_vec();
        let start = Instant::now();
        let count = names.len();
        let read = move || -> Vec<Option<Bytes>> {
            let find = |name: &String| {
                // Read without holding the lock. A file that is deleted in the meantime stays readable while it is open.
                let (file, place) = records.lock().as_ref()?.find(name)?;
                read(&file, place, name)
            };
            names.iter().map(find).collect()
        };
        let found = tokio::task::spawn_blocking(read).await;
        self.watch.done("getmulti", start, Ok(()));
        found.unwrap_or_else(|_| vec![None; count])
    }

    async fn set(&self, items: Vec<(String, Bytes)>) {
        let records = Arc::clone(&self.records);
        let start = Instant::now();
        let write = move || match records.lock().as_mut() {
            Some(records) => items.iter().try_for_each(|(name, value)| records.append(name, value)),
            None => Ok(()),
        };
        let result = tokio::task::spawn_blocking(write).await.unwrap_or_else(|error| Err(Error::other(error)));
        self.watch.done("set", start, result.as_ref().copied().map_err(reason));
    }
}

#[derive(Debug)]
struct Records {
    folder: PathBuf,
    max_bytes: u64,
    /// By file number, oldest first.
    files: BTreeMap<u64, RecordFile>,
    /// The file to append to, if there is one.
    current: Option<u64>,
    /// Location of each record, by hash of its key.
    places: HashMap<u64, RecordLocation>,
    /// Locked as long as the folder is in use.
    _lock: File,
}

#[derive(Debug)]
struct RecordFile {
    path: PathBuf,
    file: Arc<File>,
    len: u64,
}

/// The location of a record.
#[derive(Debug, Clone, Copy)]
struct RecordLocation {
    file: u64,
    offset: u32,
    len: u32,
}

impl Records {
    fn open(folder: &Path, max_bytes: u64, lock: File) -> std::io::Result<Self> {
        let folder = folder.to_owned();
        let files = BTreeMap::new();
        let places = HashMap::new();
        let mut this = Self { folder, max_bytes, files, current: None, places, _lock: lock };
        for entry in std::fs::read_dir(&this.folder)? {
            let path = entry?.path();
            let number = path.file_stem().and_then(|stem| u64::from_str_radix(stem.to_str()?, 16).ok());
            let ours = path.extension().is_some_and(|end| end == EXTENSION);
            if let Some(number) = number.filter(|_| ours)
                && let Ok(file) = File::open(&path)
            {
                let len = file.metadata()?.len();
                this.files.insert(number, RecordFile { path, file: Arc::new(file), len });
            }
        }
        for (number, records) in &this.files {
            for (hash, offset, len) in scan(&records.file) {
                this.places.insert(hash, RecordLocation { file: *number, offset, len });
            }
        }
        this.make_room(0);
        Ok(this)
    }

    fn find(&self, name: &str) -> Option<(Arc<File>, RecordLocation)> {
        let place = self.places.get(&xxh64(name.as_bytes(), 0))?;
        Some((Arc::clone(&self.files.get(&place.file)?.file), *place))
    }

    /// Deletes the oldest files until there is room for `more` bytes.
    fn make_room(&mut self, more: u64) {
        while self.files.values().map(|file| file.len).sum::<u64>() + more > self.max_bytes && self.drop_oldest() {}
    }

    fn drop_oldest(&mut self) -> bool {
        let Some((number, file)) = self.files.pop_first() else { return false };
        self.places.retain(|_, place| place.file != number);
        self.current = self.current.filter(|current| *current != number);
        if let Err(error) = std::fs::remove_file(&file.path) {
            tracing::warn!(%error, path = %file.path.display(), "cannot remove an old file of the disk cache");
        }
        true
    }

    fn append(&mut self, name: &str, value: &[u8]) -> std::io::Result<()> {
        let record = encode(name, value)?;
        let len = record.len() as u64;
        let file_bytes = (self.max_bytes / FILES).min(MAX_FILE_BYTES);
        if len > self.max_bytes / 2 || len > MAX_FILE_BYTES {
            return Ok(());
        }
        self.make_room(len);
        let full = |number: &u64| self.files.get(number).is_none_or(|file| file.len > 0 && file.len + len > file_bytes);
        let number = match self.current.filter(|number| !full(number)) {
            Some(number) => number,
            None => self.create()?,
        };
        let Some(file) = self.files.get_mut(&number) else { return Ok(()) };
        let Ok(offset) = u32::try_from(file.len) else { return Ok(()) };
        if let Err(error) = file.file.write_all_at(&record, file.len) {
            // The disk is full: free some space. The next record overwrites the incomplete one.
            self.drop_oldest();
            return Err(error);
        }
        file.len += len;
        let place = RecordLocation { file: number, offset, len: len as u32 };
        self.places.insert(xxh64(name.as_bytes(), 0), place);
        Ok(())
    }

    fn create(&mut self) -> std::io::Result<u64> {
        let number = self.files.last_key_value().map_or(0, |(number, _)| number + 1);
        let path = self.folder.join(format!("{number:016x}.{EXTENSION}"));
        let file = OpenOptions::new().read(true).write(true).create_new(true).open(&path)?;
        self.files.insert(number, RecordFile { path, file: Arc::new(file), len: 0 });
        self.current = Some(number);
        Ok(number)
    }
}

fn encode(name: &str, value: &[u8]) -> std::io::Result<Vec<u8>> {
    let too_large = |_| Error::from(ErrorKind::InvalidInput);
    let mut record = Vec::with_capacity(HEAD + name.len() + value.len());
    record.extend_from_slice(&MAGIC);
    record.extend_from_slice(&u16::try_from(name.len()).map_err(too_large)?.to_be_bytes());
    record.extend_from_slice(&u32::try_from(value.len()).map_err(too_large)?.to_be_bytes());
    let hash = xxh64(name.as_bytes(), xxh64(&record, 0));
    record.extend_from_slice(&hash.to_be_bytes());
    record.extend_from_slice(name.as_bytes());
    record.extend_from_slice(value);
    Ok(record)
}

/// Parses the header at the start of `bytes`. Returns the key and the length of the value, or `None` if there is no valid header.
fn head(bytes: &[u8]) -> Option<(&[u8], usize)> {
    let (fixed, rest) = bytes.split_first_chunk::<HEAD>()?;
    let (lens, hash) = fixed.split_at(HEAD - 8);
    let name = usize::from(u16::from_be_bytes([lens[4], lens[5]]));
    let value = u32::from_be_bytes([lens[6], lens[7], lens[8], lens[9]]);
    let name = rest.get(..name)?;
    let right = lens.starts_with(&MAGIC) && xxh64(name, xxh64(lens, 0)).to_be_bytes() == hash;
    right.then_some((name, value as usize))
}

/// Returns hash of the key, offset and length of the records in a file, up to the first invalid one.
fn scan(file: &File) -> Vec<(u64, u32, u32)> {
    let mut found = Vec::new();
    let mut buffer = [0; HEAD + MAX_NAME_LEN];
    let mut offset = 0u32;
    loop {
        let Ok(read) = file.read_at(&mut buffer, u64::from(offset)) else { return found };
        let Some((name, value)) = head(&buffer[..read]) else { return found };
        let Ok(len) = u32::try_from(HEAD + name.len() + value) else { return found };
        found.push((xxh64(name, 0), offset, len));
        let Some(next) = offset.checked_add(len) else { return found };
        offset = next;
    }
}

/// Returns the value of a record, if it has this key.
fn read(file: &File, place: RecordLocation, name: &str) -> Option<Bytes> {
    let mut record = vec![0; place.len as usize];
    file.read_exact_at(&mut record, u64::from(place.offset)).ok()?;
    let (found, value) = head(&record)?;
    let whole = found == name.as_bytes() && HEAD + found.len() + value == record.len();
    whole.then(|| Bytes::from(record).slice(HEAD + name.len()..))
}

impl Outer {
    /// Opens a cache of at most `max_bytes` in a folder.
    ///
    /// # Errors
    /// If the folder cannot be used.
    pub fn on_disk(folder: &Path, max_bytes: u64, watch: Watch) -> std::io::Result<Self> {
        // Only one write at a time, because records are appended one after another.
        let writes = Writes { max_item: 0, waiting: 10_000, at_once: 1, batch: SETS_AT_ONCE };
        Ok(Self::new(Disk::open(folder, max_bytes, watch.clone())?, writes, watch))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn records(folder: &Path, max_bytes: u64) -> Records {
        let lock = File::create(folder.join("lock")).unwrap();
        Records::open(folder, max_bytes, lock).unwrap()
    }

    fn get(records: &Records, name: &str) -> Option<Bytes> {
        let (file, place) = records.find(name)?;
        read(&file, place, name)
    }

    fn size(folder: &Path) -> u64 {
        std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().metadata().unwrap().len()).sum()
    }

    #[test]
    fn records_survive_a_restart_and_the_oldest_are_evicted_first() {
        let folder = tempfile::tempdir().unwrap();
        let mut all = records(folder.path(), 100_000);
        for i in 0..1_000 {
            all.append(&format!("name-{i}"), &[i as u8; 500]).unwrap();
            assert!(size(folder.path()) <= 100_000);
        }
        for _ in 0..2 {
            assert!(get(&all, "name-0").is_none());
            let kept = (0..1_000).filter(|i| get(&all, &format!("name-{i}")).is_some()).count();
            assert!((170..200).contains(&kept), "{kept}");
            assert_eq!(get(&all, "name-999").unwrap(), [231; 500][..]);
            all = records(folder.path(), 100_000);
        }
        all.append("name-999", b"new").unwrap();
        assert_eq!(get(&all, "name-999").unwrap(), "new");
        assert_eq!(get(&records(folder.path(), 100_000), "name-999").unwrap(), "new");
        assert!(get(&records(folder.path(), 10), "name-999").is_none(), "the new size limit is enforced");
    }

    #[test]
    fn foreign_and_damaged_files_lose_only_their_own_records() {
        let folder = tempfile::tempdir().unwrap();
        let mut all = records(folder.path(), 1 << 20);
        for i in 0..10 {
            all.append(&format!("name-{i}"), &[i; 100]).unwrap();
        }
        drop(all);
        let path = folder.path().join(format!("{:016x}.{EXTENSION}", 0));
        let good = std::fs::read(&path).unwrap();
        for (i, foreign) in ["", "x", "fvr1", "\u{0}".repeat(5_000).as_str()].into_iter().enumerate() {
            std::fs::write(folder.path().join(format!("{:016x}.{EXTENSION}", i + 1)), foreign).unwrap();
        }
        std::fs::write(folder.path().join("readme.txt"), "mine").unwrap();
        for at in 0..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 0x10;
            std::fs::write(&path, if at % 2 == 0 { &bad } else { &good[..at] }).unwrap();
            let all = records(folder.path(), 1 << 20);
            for i in 0..10 {
                // The caller verifies the checksum of the value.
                let right = |value: &Bytes| value.iter().filter(|byte| **byte == i).count() >= 99 && value.len() == 100;
                assert!(get(&all, &format!("name-{i}")).is_none_or(|value| right(&value)), "{at}");
            }
        }
        assert!(folder.path().join("readme.txt").exists());
    }
}
