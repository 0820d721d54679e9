//! Imports the stock levels that the captures of 0.5.0 and earlier have in place of rows.

use sagamesh::Replay;
use sqlx::PgConnection;

use crate::domain::Level;
use crate::store::stock;

pub(crate) struct Levels;

impl Replay for Levels {
    /// A SKU that is not listed was unknown at that time.
    type State = Vec<Level>;

    async fn import(&self, db: &mut PgConnection, levels: Vec<Level>) -> anyhow::Result<()> {
        for level in &levels {
            stock::overwrite(&mut *db, level).await?;
        }
        Ok(())
    }
}
