//! Reads an OCI image layout: a folder of JSON documents and archives named by their hashes.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;
use serde_json::Value;

use crate::tree;

/// The folder of an OCI image layout.
#[derive(Debug)]
pub(super) struct Layout(PathBuf);

impl Layout {
    pub(super) fn new(folder: PathBuf) -> Layout {
        Layout(folder)
    }

    /// The manifests of all images, including those in a multi-platform index.
    pub(super) fn images(&self) -> anyhow::Result<Vec<Value>> {
        let index: Value = serde_json::from_str(&fs::read_to_string(self.0.join("index.json"))?)?;
        let mut open = vec![index];
        let mut images = Vec::new();
        while let Some(document) = open.pop() {
            match document["manifests"].as_array() {
                Some(manifests) => {
                    for manifest in manifests {
                        open.push(self.document(manifest)?);
                    }
                }
                None => images.push(document),
            }
        }
        Ok(images)
    }

    /// The image's configuration.
    pub(super) fn config(&self, image: &Value) -> anyhow::Result<Value> {
        self.document(&image["config"])
    }

    /// Unpacks the image's layers into `root`, as a container sees them.
    pub(super) fn unpack(&self, image: &Value, root: &Path) -> anyhow::Result<()> {
        fs::create_dir_all(root)?;
        for layer in image["layers"].as_array().context("an image without layers")? {
            tree::output(Command::new("tar").arg("-xf").arg(self.blob(layer)?).arg("-C").arg(root))?;
        }
        Ok(())
    }

    fn document(&self, reference: &Value) -> anyhow::Result<Value> {
        Ok(serde_json::from_str(&fs::read_to_string(self.blob(reference)?)?)?)
    }

    fn blob(&self, reference: &Value) -> anyhow::Result<PathBuf> {
        let digest = reference["digest"].as_str().with_context(|| format!("no digest in {reference}"))?;
        Ok(self.0.join("blobs").join(digest.replace(':', "/")))
    }
}
