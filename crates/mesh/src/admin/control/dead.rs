//! Dead letters as an operator asks for them.

use serde::Deserialize;
use sqlx::PgPool;

use super::Desk;
use super::request::Refused;
use crate::delivery::dead_letter::filter::Filter;
use crate::store::postgres::dead_letter::{self, Action, Page, Preview, Shown};

/// Letters of a page, unless something else is asked for, and at most.
const LIMIT: u16 = 50;
const LIMIT_MAX: u16 = 200;

/// `dead.list`: a page of those that agree with the filter.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct List {
    pub(super) filter: Filter,
    /// `next_cursor` of the page before.
    pub(super) cursor: Option<i64>,
    limit: Option<u16>,
}

/// `dead.show`: one with everything about it.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Show {
    pub(super) id: i64,
}

/// `dead.preview`: what an action would do, and a token for it.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Previewed {
    action: Action,
    #[serde(default)]
    filter: Filter,
}

impl List {
    /// How many letters a page has.
    pub(super) fn limit(&self) -> Result<u16, Refused> {
        let limit = self.limit.unwrap_or(LIMIT);
        if (1..=LIMIT_MAX).contains(&limit) {
            Ok(limit)
        } else {
            Err(Refused::Bad(format!("`limit` is 1 to {LIMIT_MAX}")))
        }
    }
}

impl Show {
    /// There is no letter of that id.
    pub(super) fn not_found(&self) -> Refused {
        Refused::NotFound(format!("there is no dead letter {}: it may be settled by now", self.id))
    }
}

impl Previewed {
    /// What is done to letters.
    pub(super) fn of_letters(self) -> Result<(Action, Filter), Refused> {
        if self.action == Action::Retry {
            let what = "dead letters are redriven or discarded; `outbox.preview` is for retries";
            return Err(Refused::Bad(what.to_owned()));
        }
        Ok((self.action, self.filter))
    }
}

pub(super) async fn list(pool: &PgPool, list: List) -> Result<Page, Refused> {
    Ok(dead_letter::list(pool, &list.filter, list.cursor, list.limit()?).await?)
}

pub(super) async fn show(pool: &PgPool, show: Show) -> Result<Shown, Refused> {
    dead_letter::show(pool, show.id).await?.ok_or_else(|| show.not_found())
}

pub(super) async fn preview(desk: &Desk, previewed: Previewed) -> Result<Preview, Refused> {
    let (action, filter) = previewed.of_letters()?;
    Ok(dead_letter::preview(desk.mesh.pool(), action, &filter, &desk.redriver.subscribers()).await?)
}
