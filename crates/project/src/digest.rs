//! Finds the source files of a service, and computes the digest by which a replay knows that it runs the same code.

use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};

use capture::builds::DIGEST_LENGTH;
use sha2::{Digest, Sha256};
use walkdir::{DirEntry, WalkDir};

use crate::{Program, Service};

/// Folders of installed packages and of build output.
const SKIPPED: [&str; 6] = ["__pycache__", "build", "dist", "node_modules", "target", "vendor"];
/// The files that `meshctl dev` reloads a program for. Only code counts, because a program may write data into its directory.
const SCRIPTS: [&str; 10] = ["cjs", "cts", "js", "mjs", "mts", "prisma", "py", "sql", "ts", "tsx"];
const MANIFESTS: [&str; 4] = ["package.json", "pyproject.toml", "requirements.txt", "tsconfig.json"];
/// The digest also covers the languages that have no library, and the versions of dependencies.
const OTHER_CODE: [&str; 14] =
    ["c", "cpp", "cs", "ex", "go", "h", "java", "jsx", "kt", "lock", "php", "rb", "rs", "scala"];
const OTHER_MANIFESTS: [&str; 8] = [
    "Cargo.toml",
    "bun.lockb",
    "go.mod",
    "go.sum",
    "npm-shrinkwrap.json",
    "package-lock.json",
    "pnpm-lock.yaml",
    "pom.xml",
];
/// How the output of `pg_dump` begins.
const DUMP_START: &str = "--\n-- PostgreSQL database dump";

/// The files below a folder in a fixed order, without hidden ones, installed packages, and the `excluded` files and folders.
pub fn files_in(folder: &Path, excluded: &[PathBuf]) -> Vec<PathBuf> {
    let is_own = |entry: &DirEntry| {
        let path = entry.path();
        let name = entry.file_name().to_string_lossy();
        let is_installed =
            entry.file_type().is_dir() && (SKIPPED.contains(&&*name) || path.join("pyvenv.cfg").exists());
        !name.starts_with('.') && !is_installed && !excluded.iter().any(|it| it == path)
    };
    let entries = WalkDir::new(folder).min_depth(1).sort_by_file_name().into_iter().filter_entry(is_own);
    // A file may vanish while an editor saves it.
    entries.flatten().filter(|entry| !entry.file_type().is_dir()).map(DirEntry::into_path).collect()
}

/// Whether a file is a source of a program in Python or TypeScript.
pub fn is_script(file: &Path) -> bool {
    is_among(file, &SCRIPTS, &MANIFESTS)
}

fn is_among(file: &Path, extensions: &[&str], names: &[&str]) -> bool {
    file.extension().is_some_and(|own| extensions.iter().any(|it| own == *it))
        || names.iter().any(|it| file.ends_with(it))
}

/// The digest of these parts, in this order.
pub fn of_parts(parts: impl IntoIterator<Item = impl AsRef<[u8]>>) -> String {
    let hash = parts.into_iter().fold(Sha256::new(), |hash, part| hash.chain_update(Sha256::digest(part)));
    hex::encode(&hash.finalize()[..DIGEST_LENGTH / 2])
}

impl Service {
    /// The digest of its command, its `env`, and the source files in its directory but the `excluded` ones. It is the same in every
    /// checkout, whatever line endings git gives the files.
    pub fn digest(&self, excluded: &[PathBuf]) -> String {
        let (command, migrate) = match &self.program {
            Program::Cargo(binary) => (std::slice::from_ref(binary), None),
            Program::Command { serve, migrate } => (&serve[..], migrate.as_ref()),
        };
        let settings = Vec::from_iter(command.iter().chain(self.env.iter().flat_map(|(name, value)| [name, value])));
        let folder = self.directory.canonicalize().unwrap_or_else(|_| self.directory.clone());
        let mut files = files_in(&folder, excluded);
        files.retain(|file| is_script(file) || is_among(file, &OTHER_CODE, &OTHER_MANIFESTS));

        let code = Vec::from_iter(files.iter().filter(|file| !is_sql(file)).map(|file| text_of(file)));
        let texts = code.iter().chain(settings.iter().copied()).chain(migrate.into_iter().flatten());
        // Searching all code for each file's name would take seconds in a large repository.
        let about_sql = Vec::from_iter(texts.filter(|text| text.contains(".sql")));
        let is_named = |name: &str| about_sql.iter().any(|text| text.contains(name));
        // SQL that nothing names is code only in a folder, where a tool finds it, and only if it is no backup.
        let is_stray = |file: &Path| {
            let is_in_folder = file.parent() != Some(&folder);
            (!is_in_folder || is_dump(file)) && !is_named(&file.file_name().unwrap_or_default().to_string_lossy())
        };
        files.retain(|file| !is_sql(file) || !is_stray(file));

        let name_and_content =
            |file: &PathBuf| [file.strip_prefix(&folder).unwrap_or(file).to_string_lossy().into_owned(), text_of(file)];
        of_parts(settings.into_iter().cloned().chain(files.iter().flat_map(name_and_content)))
    }
}

fn text_of(file: &Path) -> String {
    String::from_utf8_lossy(&fs::read(file).unwrap_or_default()).replace("\r\n", "\n")
}

fn is_sql(file: &Path) -> bool {
    is_among(file, &["sql"], &[])
}

fn is_dump(file: &Path) -> bool {
    let mut start = [0; 2 * DUMP_START.len()];
    let is_read = File::open(file).and_then(|mut file| file.read_exact(&mut start)).is_ok();
    is_read && String::from_utf8_lossy(&start).replace('\r', "").starts_with(DUMP_START)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{FILE, Project};

    #[test]
    fn only_code_and_settings_change_the_digest() {
        let digest = |env: &str, files: &[(&str, &str)]| {
            let folder = tempfile::tempdir().unwrap();
            let manifest = format!("[project]\nname = 'a'\n[services.a]\ncommand = ['a']\nenv = {{ {env} }}\n");
            for (name, text) in files.iter().chain(&[(FILE, manifest.as_str())]) {
                fs::create_dir_all(folder.path().join("db")).unwrap();
                fs::write(folder.path().join(name), text).unwrap();
            }
            let loaded = folder.path().canonicalize().unwrap().join("rows.sql");
            Project::load(folder.path()).unwrap().services[0].digest(&[loaded])
        };
        let first = digest("", &[("a.go", "1\n")]);
        assert_eq!(digest("", &[("a.go", "1\r\n"), ("flow.jsonl", "{}"), ("rows.sql", "")]), first);
        assert_ne!(digest("", &[("a.go", "2\n")]), first);
        assert_ne!(digest("", &[("b.go", "1\n")]), first);
        assert_ne!(digest("TAX = 'on'", &[("a.go", "1\n")]), first);
        assert_ne!(digest("", &[("a.go", "1\n"), ("pnpm-lock.yaml", "")]), first);

        let dump = "--\n-- PostgreSQL database dump\n--\n\nSET statement_timeout = 0;\nSET lock_timeout = 0;\n";
        assert_eq!(digest("", &[("a.go", "1\n"), ("backup.sql", "select 1"), ("db/monday.sql", dump)]), first);
        assert_ne!(digest("", &[("a.go", "1\n"), ("db/0001.sql", "select 1")]), first);
        let named = |sql| digest("", &[("a.go", "read(\"shop.sql\")"), ("shop.sql", sql)]);
        assert_ne!(named("select 1"), named("select 2"));
    }
}
