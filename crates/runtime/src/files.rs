//! Values that are loaded from files and reloaded when the files change, such as tenant limits and
//! TLS certificates.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use crate::Watchdog;

/// Interval between checks for changed files.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// A file reader that records the contents it returns, so that later changes can be detected.
#[derive(Debug, Default)]
pub struct Files(BTreeMap<PathBuf, Option<Vec<u8>>>);

impl Files {
    /// Reads a file and records its content.
    ///
    /// # Errors
    /// Fails if the file cannot be read. The message includes the path.
    pub fn read(&mut self, path: &Path) -> Result<Vec<u8>, String> {
        let content = std::fs::read(path);
        self.0.insert(path.to_owned(), content.as_ref().ok().cloned());
        content.map_err(|e| format!("failed to read {}: {e}", path.display()))
    }

    /// Reads a text file and records its content.
    ///
    /// # Errors
    /// Fails if the file cannot be read or is not valid UTF-8. The message includes the path.
    pub fn read_text(&mut self, path: &Path) -> Result<String, String> {
        String::from_utf8(self.read(path)?)
            .map_err(|e| format!("failed to read {}: {e}", path.display()))
    }

    /// Returns whether any recorded file now has different content.
    ///
    /// Modification times are unreliable when a whole directory is swapped, as Kubernetes does for
    /// mounted volumes.
    fn any_changed(&self) -> bool {
        self.0.iter().any(|(path, content)| std::fs::read(path).ok() != *content)
    }
}

/// Loads a value from files and reloads it within seconds whenever one of the files changes.
///
/// Reloading continues while a receiver exists. If a reload fails, the error is logged and the
/// previous value stays in effect. If the next poll fails too, the `file_reload` task is reported as
/// stalled. `name` identifies the value in log lines.
///
/// # Errors
/// Fails if the initial load fails.
pub fn watch_files<T: Send + Sync + 'static>(
    name: &'static str,
    load: impl Fn(&mut Files) -> Result<T, String> + Send + 'static,
) -> Result<watch::Receiver<Arc<T>>, String> {
    let mut files = Files::default();
    let (sender, receiver) = watch::channel(Arc::new(load(&mut files)?));
    if files.0.is_empty() {
        return Ok(receiver);
    }
    crate::spawn(async move {
        let watchdog = Watchdog::start("file_reload", POLL_INTERVAL, Duration::ZERO);
        let mut last_error = String::new();
        while tokio::time::timeout(POLL_INTERVAL, sender.closed()).await.is_err() {
            if !files.any_changed() {
                watchdog.completed();
                continue;
            }
            let mut read = Files::default();
            match load(&mut read) {
                Ok(value) => {
                    tracing::info!("reloaded {name}");
                    sender.send_replace(Arc::new(value));
                    files = read;
                    last_error.clear();
                    watchdog.completed();
                }
                // Log each error only once, but retry the load at every poll. The error may come
                // from a new file that is not being watched yet.
                Err(error) if error != last_error => {
                    tracing::error!(error, "failed to reload {name}, keeping the previous values");
                    last_error = error;
                }
                Err(error) => {
                    watchdog.found_invalid_file(format!("failed to reload {name}: {error}"));
                }
            }
        }
    });
    Ok(receiver)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn value_is_reloaded_when_its_files_change() {
        let dir = tempfile::tempdir().unwrap();
        let [first, second] = ["first", "second"].map(|name| dir.path().join(name));
        let write = |path: &Path, text: &str| std::fs::write(path, text).unwrap();
        // The first file contains the name of the second.
        write(&first, "second");
        write(&second, "1");
        let root = dir.path().to_owned();
        let load = move |files: &mut Files| {
            let name = files.read_text(&root.join("first"))?;
            files.read_text(&root.join(name))?.parse::<u32>().map_err(|e| e.to_string())
        };
        let mut value = watch_files("numbers", load).unwrap();
        assert_eq!(**value.borrow(), 1);
        write(&second, "none");
        let reported_error = || {
            let mut tasks = crate::background_tasks().into_iter();
            tasks.find(|task| task.task == "file_reload" && task.is_stalled)?.failure
        };
        tokio::time::sleep(3 * POLL_INTERVAL).await;
        let error = "failed to reload numbers: invalid digit found in string".to_owned();
        assert_eq!(reported_error(), Some(crate::TaskFailure::InvalidFile(error)));
        assert_eq!(**value.borrow(), 1, "an invalid file leaves the value unchanged");
        write(&second, "2");
        value.changed().await.unwrap();
        assert_eq!(**value.borrow_and_update(), 2);
        assert_eq!(reported_error(), None);
        write(&dir.path().join("third"), "3");
        write(&first, "third");
        value.changed().await.unwrap();
        assert_eq!(**value.borrow(), 3);
        assert!(watch_files("numbers", |files| files.read(Path::new("/none"))).is_err());
    }
}
