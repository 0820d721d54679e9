//! A password in a file that may change, such as a hosted database's short-lived token.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use super::Unusable;
use super::parameters::Given;
use crate::base::secret_file;

#[derive(Clone)]
pub(super) struct PasswordFile {
    path: PathBuf,
    latest: Arc<Mutex<String>>,
}

impl PasswordFile {
    pub(super) fn open(Given { by, value }: &Given) -> Result<Self, Unusable> {
        let path = PathBuf::from(value);
        let why = "the file cannot be read, is empty, or is not UTF-8 without a byte order mark";
        let password = read(&path).ok_or_else(|| Unusable::about(format!("{by} {value}"), why))?;
        let latest = Arc::new(Mutex::new(password));
        Ok(Self { path, latest })
    }

    /// The file's password. While its writer has removed or emptied the file, this is the previous one.
    pub(super) fn current(&self) -> String {
        let mut latest = self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(password) = read(&self.path) {
            *latest = password;
        }
        latest.clone()
    }
}

fn read(path: &Path) -> Option<String> {
    let text = secret_file::read(path).ok()?;
    text.lines().next().filter(|line| !line.is_empty()).map(str::to_owned)
}
