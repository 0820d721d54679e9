//! Capture and replay from the command line, with real processes and servers.

mod bugs;
mod captures;
mod capturing;
mod explore;
mod project;
mod safety;
