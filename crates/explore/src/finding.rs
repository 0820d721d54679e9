//! Something that is probably wrong, although no rule of the mesh forbids it. It fails a thorough run, and is a warning otherwise.

use serde::Serialize;

use crate::checklist::Check;
use crate::interleaving::{Line, Trace};
use crate::rows::Difference;

#[derive(Debug, Serialize)]
pub(crate) struct Finding {
    pub(crate) check: Check,
    pub(crate) problem: String,
    /// The advice on how to fix it, or to accept it.
    pub(crate) remedy: String,
    /// False if neither the runs nor a declaration tell whether it is wrong. It then never fails the run.
    pub(crate) is_certain: bool,
    /// Whether it fails the run.
    pub(crate) fails: bool,
    #[serde(flatten)]
    pub(crate) rows: Option<TableDifferences>,
    pub(crate) timelines: Vec<Timeline>,
    /// The interleaving that shows it, to save as a capture.
    #[serde(skip)]
    pub(crate) trace: Trace,
}

#[derive(Debug, Serialize)]
pub(crate) struct TableDifferences {
    /// `<service>/<table>`.
    pub(crate) table: String,
    /// The labels of the two values of a difference, such as `before` and `after`.
    pub(crate) sides: [&'static str; 2],
    pub(crate) differences: Vec<Difference>,
}

#[derive(Debug, Serialize)]
pub(crate) struct Timeline {
    pub(crate) title: String,
    pub(crate) steps: Vec<Line>,
}
