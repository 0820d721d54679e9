//! Test support: renders the charts with both supported Helm versions, and parses the output into objects.

mod helm;
mod markdown;
mod object;
mod paths;

pub use helm::{Helm, Rendering, Values};
pub use markdown::{blocks, commands};
pub use object::{Manifest, Object};
pub use paths::{INSTALL_PAGES, read, read_install_pages, root, scratch};
