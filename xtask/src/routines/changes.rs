//! Finds the statements that give a migrated database the routines of the sources, and refuses those that would break a release.

use anyhow::Context;
use sqlx::migrate::Migrator;
use sqlx::{AssertSqlSafe, Connection, PgConnection};

use super::catalogue::{self, Routine};
use super::sources::Source;
use super::steps::{self, Step};

/// A release begins a routine's comment with this word to say that it no longer calls the routine.
const UNUSED: &str = "Unused";

/// A routine that the sources define.
struct Wanted<'a> {
    routine: Routine,
    source: &'a Source<'a>,
}

/// Migrates an empty database, and returns the steps that it then lacks, in an order in which they have run on it. `released` is
/// the number of the last released migration.
pub(super) async fn find(
    connection: &mut PgConnection,
    migrator: &Migrator,
    released: i64,
    sources: &[Source<'_>],
) -> anyhow::Result<Vec<Step>> {
    migrator.run_to(released, &mut *connection).await?;
    let released = catalogue::read(connection).await?;
    migrator.run(&mut *connection).await?;
    let current = catalogue::read(connection).await?;
    let wanted = load(connection, &current, sources).await?;
    released.iter().try_for_each(|routine| check_is_kept(routine, &wanted))?;

    let removed = current.iter().filter(|routine| successor(routine, &wanted).is_none());
    let mut steps: Vec<Step> = removed.map(removal).collect();
    steps.extend(wanted.iter().filter_map(|wanted| definition(wanted, &current)));
    let order = steps::execute(connection, &steps).await?;
    Ok(order.into_iter().map(|index| steps[index].clone()).collect())
}

/// Creates the routines from their sources alone, in a transaction that is rolled back.
async fn load<'a>(
    connection: &mut PgConnection,
    current: &[Routine],
    sources: &'a [Source<'a>],
) -> anyhow::Result<Vec<Wanted<'a>>> {
    let creations: Vec<Step> = sources.iter().map(creation).collect::<anyhow::Result<_>>()?;
    let mut transaction = connection.begin().await?;
    for routine in current {
        let drop = format!("drop routine if exists {} cascade", routine.signature);
        sqlx::raw_sql(AssertSqlSafe(drop)).execute(&mut *transaction).await?;
    }
    let order = steps::execute(&mut transaction, &creations).await?;
    let routines = catalogue::read(&mut transaction).await?;
    let ambiguous = catalogue::ambiguous(&mut transaction).await?;
    transaction.rollback().await?;

    anyhow::ensure!(routines.len() == sources.len(), "each routine's `create` must stand at the start of a line");
    anyhow::ensure!(
        ambiguous.is_empty(),
        "a call that leaves out a default would be ambiguous between {}",
        ambiguous.join(", and between ")
    );
    Ok(routines.into_iter().zip(order).map(|(routine, index)| Wanted { routine, source: &sources[index] }).collect())
}

/// Leaves out `or replace`, so that PostgreSQL refuses a second source of one routine.
fn creation(source: &Source<'_>) -> anyhow::Result<Step> {
    let rule = "a source must begin with `create or replace function mesh.` or `create or replace procedure mesh.`";
    source.name().with_context(|| format!("{}: {rule}", source.place()))?;
    Ok(Step { title: source.place(), sql: source.text.replacen(" or replace", "", 1) })
}

fn successor<'a>(routine: &Routine, wanted: &'a [Wanted<'_>]) -> Option<&'a Routine> {
    wanted.iter().map(|wanted| &wanted.routine).find(|next| next.signature == routine.signature)
}

/// The previous build runs on the new schema during a rollout and after a rollback, and users' programs call routines too.
fn check_is_kept(released: &Routine, wanted: &[Wanted<'_>]) -> anyhow::Result<()> {
    if released.comment.as_ref().is_some_and(|comment| comment.starts_with(UNUSED)) {
        return Ok(());
    }
    let signature = &released.signature;
    let next = successor(released, wanted).with_context(|| {
        format!(
            "{signature} has been released, so keep it, and put other arguments into a new routine. It can be deleted after a \
             release in which its comment begins with `{UNUSED}`"
        )
    })?;
    anyhow::ensure!(
        released.can_become(next),
        "{signature} has been released, so keep its result and the names and defaults of its arguments, and add a new routine"
    );
    Ok(())
}

fn removal(routine: &Routine) -> Step {
    Step { title: format!("drop {}", routine.signature), sql: format!("drop routine {};", routine.signature) }
}

/// The step that creates or replaces a routine, or `None` if the database has it as it is wanted.
fn definition(Wanted { routine, source }: &Wanted<'_>, current: &[Routine]) -> Option<Step> {
    let signature = &routine.signature;
    let mut statements = vec![source.text.clone()];
    let verb = match current.iter().find(|old| old.signature == *signature) {
        Some(old) if old == routine => return None,
        Some(old) if old.can_become(routine) => {
            if old.comment.is_some() && routine.comment.is_none() {
                statements.push(format!("comment on routine {signature} is null;"));
            }
            "replace"
        }
        old => {
            statements.splice(..0, old.map(|old| removal(old).sql));
            // An owner may have revoked the default, and granted the routines one by one. Those that call the new one must keep
            // working, and it is safe for all because it acts with its caller's own rights.
            if !routine.is_security_definer {
                statements.push(format!("grant execute on routine {signature} to public;"));
            }
            "create"
        }
    };
    Some(Step { title: format!("{verb} {signature}"), sql: statements.join("\n") })
}
