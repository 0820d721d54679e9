//! Writes a capture anew: with the results of a replay, or only with new notes.

use std::collections::HashMap;
use std::path::Path;

use capture::writes::WritesByStart;
use capture::{Flow, Header, Notes, Services};
use sandbox::output::Output;
use sandbox::source::Source;
use uuid::Uuid;

/// The new content of a file, for `--update`. It replaces the file only when it is finished.
pub(super) struct Update<'a> {
    file: &'a Path,
    header: Header,
    output: Output,
    /// A flow that no longer has any event.
    emptied: Option<Uuid>,
}

impl<'a> Update<'a> {
    pub(super) fn new(source: &'a Source, header: Header) -> anyhow::Result<Self> {
        let output = Output::new(&source.path)?;
        Ok(Self { file: &source.path, output, header, emptied: None })
    }

    pub(super) fn add(&mut self, expected: &Flow) -> anyhow::Result<()> {
        if expected.events.is_empty() {
            self.emptied.get_or_insert(expected.id);
        }
        self.output.add(expected)
    }

    pub(super) fn finish(mut self, services: &Services) -> anyhow::Result<()> {
        if let Some(flow) = self.emptied {
            let file = self.file.display();
            anyhow::bail!("{file} was not updated: flow {flow} no longer has any event, so it would test nothing");
        }
        let stepped = services.iter().filter_map(|(name, it)| Some((name.clone(), it.as_ref()?.build.clone())));
        self.header.builds.extend(stepped);
        self.header.add_writer(Header::BY_REPLAY);
        self.output.finish(&self.header).map(drop)
    }
}

/// A replay's findings about a flow.
pub(super) struct Noted {
    pub(super) notes: Notes,
    pub(super) writes: WritesByStart,
}

/// Replaces the notes and the writes of these flows, and nothing else. Returns false for a plain log or a pipe, which have no place for them.
pub(super) fn write_notes(source: &Source, noted: &HashMap<Uuid, Noted>) -> anyhow::Result<bool> {
    let Some(header) = source.header.as_ref().filter(|_| source.path.is_file()) else { return Ok(false) };
    let permissions = source.path.metadata()?.permissions();
    anyhow::ensure!(!permissions.readonly(), "it is read-only");
    let mut output = Output::new(&source.path)?;
    for part in source.parts()? {
        for mut flow in part?.flows {
            if let Some(Noted { notes, writes }) = noted.get(&flow.id) {
                flow.set_notes(notes);
                flow.set_writes(writes);
            }
            output.add(&flow)?;
        }
    }
    output.finish(header).map(|_| true)
}
