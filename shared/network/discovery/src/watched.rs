//! Files that are reloaded when they change.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use farview_model::error::with_causes;
use notify::{RecommendedWatcher, RecursiveMode, Watcher as _};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use crate::Error;

/// The result of the last reload.
#[derive(Debug, Clone, Default)]
pub struct FileStatus {
    /// Time of the last successful load.
    pub loaded: Option<SystemTime>,
    /// The error if the current content of the files is not in use; otherwise `None`.
    pub error: Option<String>,
}

/// A value that is read from files and reloaded when they change. The files are also polled, because some file systems do not send notifications.
///
/// The directories are watched instead of the files: after an editor replaces a file by renaming, or a mounted
/// ConfigMap swaps its symlinks, a watch on the file would refer to the deleted one. If a reload fails, the previous
/// value is kept and the error is reported.
pub struct WatchedFiles<T> {
    value: watch::Receiver<Arc<T>>,
    status: watch::Receiver<FileStatus>,
    task: JoinHandle<()>,
}

/// Delay before a reload. Changes usually cause several events (write, rename, chmod), and one reload is enough.
const DEBOUNCE: Duration = Duration::from_millis(100);

impl<T: PartialEq + Send + Sync + 'static> WatchedFiles<T> {
    /// Loads the value, and reloads it when anything changes in the directories of `files`, and at the interval `poll`.
    ///
    /// # Errors
    /// Fails if the value cannot be loaded or a directory does not exist.
    pub fn start(
        files: &[PathBuf],
        poll: Duration,
        read: impl FnMut(Option<&T>) -> Result<T, Error> + Send + 'static,
    ) -> Result<Self, Error> {
        let mut read = read;
        let first = Arc::new(read(None)?);
        let (notices, noticed) = mpsc::channel(1);
        let watcher = watch_directories(files, notices)?;
        let (value_out, value) = watch::channel(first);
        let loaded = FileStatus { loaded: Some(farview_host::now()), error: None };
        let (status_out, status) = watch::channel(loaded);
        let reloader = Reloader { noticed, poll, value: value_out, status: status_out, _watcher: watcher };
        Ok(Self { value, status, task: tokio::spawn(reloader.run(read)) })
    }
}

impl<T> WatchedFiles<T> {
    /// Returns a watch channel with the value.
    pub fn watch(&self) -> watch::Receiver<Arc<T>> {
        self.value.clone()
    }

    /// Returns the current value.
    pub fn get(&self) -> Arc<T> {
        self.value.borrow().clone()
    }

    /// Returns the result of the last reload.
    pub fn status(&self) -> FileStatus {
        self.status.borrow().clone()
    }

    /// Returns a watch channel with the result of the last reload.
    pub fn watch_status(&self) -> watch::Receiver<FileStatus> {
        self.status.clone()
    }
}

impl<T> Drop for WatchedFiles<T> {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn watch_directories(files: &[PathBuf], notices: mpsc::Sender<()>) -> Result<RecommendedWatcher, Error> {
    let failed = |path: &Path, source| Error::Watch { path: path.to_owned(), source };
    let here = PathBuf::from(".");
    let mut watcher = notify::recommended_watcher(move |event: notify::Result<notify::Event>| {
        // Reading a file also causes an event, which must not trigger another reload.
        if !matches!(event, Ok(notify::Event { kind: notify::EventKind::Access(_), .. })) {
            let _ = notices.try_send(());
        }
    })
    .map_err(|source| failed(&here, source))?;
    let parent = |file: &PathBuf| match file.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent.to_owned(),
        _ => here.clone(),
    };
    for directory in files.iter().map(parent).collect::<BTreeSet<_>>() {
        watcher.watch(&directory, RecursiveMode::NonRecursive).map_err(|source| failed(&directory, source))?;
    }
    Ok(watcher)
}

struct Reloader<T> {
    noticed: mpsc::Receiver<()>,
    poll: Duration,
    value: watch::Sender<Arc<T>>,
    status: watch::Sender<FileStatus>,
    _watcher: RecommendedWatcher,
}

impl<T: PartialEq + Send + Sync + 'static> Reloader<T> {
    async fn run<R: FnMut(Option<&T>) -> Result<T, Error> + Send + 'static>(mut self, mut read: R) {
        loop {
            tokio::select! {
                Some(()) = self.noticed.recv() => {
                    tokio::time::sleep(DEBOUNCE).await;
                    while self.noticed.try_recv().is_ok() {}
                }
                () = tokio::time::sleep(self.poll) => {}
            }
            let before = self.value.borrow().clone();
            let reading = tokio::task::spawn_blocking(move || {
                let result = read(Some(&before));
                (read, result)
            });
            let Ok((again, result)) = reading.await else { return };
            read = again;
            self.apply_result(result);
        }
    }

    fn apply_result(&self, result: Result<T, Error>) {
        match result {
            Ok(new) => {
                self.status.send_replace(FileStatus { loaded: Some(farview_host::now()), error: None });
                self.value.send_if_modified(|value| {
                    let changed = **value != new;
                    if changed {
                        *value = Arc::new(new);
                    }
                    changed
                });
            }
            Err(error) => {
                let text = with_causes(&error);
                if self.status.borrow().error.as_deref() != Some(&text) {
                    tracing::warn!(error = text, "failed to reload file, keeping the previous content");
                }
                self.status.send_modify(|status| status.error = Some(text));
            }
        }
    }
}

/// Parses YAML or JSON. Errors include the line and the key.
pub(crate) fn yaml<T: serde::de::DeserializeOwned>(path: &Path, text: &str) -> Result<T, Error> {
    farview_config::yaml::from_str(text, "").map_err(|error| {
        let problem = match error {
            farview_config::Error::Yaml { message, .. } => message,
            other => other.to_string(),
        };
        Error::Content { path: path.to_owned(), problem }
    })
}

pub(crate) fn read(path: &Path) -> Result<String, Error> {
    farview_config::read_text(path).map_err(|source| Error::Read { path: path.to_owned(), source })
}
