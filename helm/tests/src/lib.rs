//! The charts as their users meet them: rendered by the two Helms that are supported, read as objects.

mod helm;
mod markdown;
mod object;
mod paths;

pub use helm::{Helm, Rendering, Values};
pub use markdown::{blocks, commands};
pub use object::{Manifest, Object};
pub use paths::{read, root, scratch};
