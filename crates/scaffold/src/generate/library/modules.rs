//! Converts between the names of Python modules and their files.

use std::path::{Path, PathBuf};

use project::Service;

pub(super) const PYTHON_PATH: &str = "PYTHONPATH";

/// The folders from which a service imports Python modules, with its own directory last.
fn import_roots(service: &Service) -> Vec<PathBuf> {
    let listed = service.env.get(PYTHON_PATH).into_iter().flat_map(std::env::split_paths);
    let mut roots = Vec::from_iter(listed.map(|folder| service.directory.join(folder)));
    // Some teams import `src` itself as a package.
    if !service.describe.iter().flatten().any(|word| word.starts_with("src.")) {
        roots.push(service.directory.join("src"));
    }
    roots.retain(|root| *root != service.directory);
    roots.push(service.directory.clone());
    roots
}

/// The module that a command runs with `-m`, or imports first with `-c`, as a service in Django does.
pub(super) fn run_by(words: &[String]) -> Option<&str> {
    let after = |flag: &str| words.iter().skip_while(|word| *word != flag).nth(1).map(String::as_str);
    after("-m").or_else(|| after("-c")?.strip_prefix("from ")?.split(' ').next())
}

/// The file that `python -m MODULE` runs, if it is in one of those folders.
pub(super) fn python_file(service: &Service, module: &str, exists: impl Fn(&Path) -> bool) -> Option<PathBuf> {
    let path = module.replace('.', "/");
    let in_root = |root: PathBuf| [root.join(format!("{path}.py")), root.join(&path).join("__main__.py")];
    import_roots(service).into_iter().flat_map(in_root).find(|file| exists(file))
}

/// The name under which a service imports a Python file.
pub(super) fn python_module(service: &Service, file: &Path) -> String {
    let below = import_roots(service).iter().find_map(|root| file.strip_prefix(root).ok()).unwrap_or(file);
    below.with_extension("").to_string_lossy().replace('/', ".")
}
