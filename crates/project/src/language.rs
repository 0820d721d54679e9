//! The languages that have a library.

use std::path::Path;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Language {
    TypeScript,
    Python,
}

impl Language {
    pub fn of_file(path: &Path) -> Option<Self> {
        [Self::TypeScript, Self::Python].into_iter().find(|it| path.extension() == Some(it.extension().as_ref()))
    }

    /// Its spelling in `--language`, which also names its folders in `libraries/` and `templates/`.
    pub fn name(self) -> &'static str {
        match self {
            Self::TypeScript => "typescript",
            Self::Python => "python",
        }
    }

    pub fn extension(self) -> &'static str {
        match self {
            Self::TypeScript => "ts",
            Self::Python => "py",
        }
    }
}
