//! Reads the routines of the schema `mesh` from PostgreSQL's catalogue.

use sqlx::PgConnection;

/// A routine, as PostgreSQL describes it.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Routine {
    /// The name and the types of the arguments, which identify it.
    pub(super) signature: String,
    pub(super) comment: Option<String>,
    pub(super) is_security_definer: bool,
    definition: String,
    /// The kind, the names of the arguments, and the result.
    interface: String,
    /// How many arguments have a default.
    defaults: i16,
}

impl Routine {
    /// Whether `create or replace` can turn this routine into `next`, in which case every call of it stays valid.
    pub(super) fn can_become(&self, next: &Self) -> bool {
        self.interface == next.interface && self.defaults <= next.defaults
    }
}

const ROUTINES: &str = "
select oid::regprocedure::text, obj_description(oid, 'pg_proc'), prosecdef, pg_get_functiondef(oid),
       concat_ws(' ', prokind, proargnames, proargmodes, proallargtypes, pg_get_function_result(oid)), pronargdefaults
from pg_proc where pronamespace = 'mesh'::regnamespace
order by pg_proc.oid";

/// Two overloads are ambiguous if a call that leaves out defaults has the same types for both.
const AMBIGUOUS: &str = "
select distinct a.oid::regprocedure || ' and ' || b.oid::regprocedure
from pg_proc a join pg_proc b on (a.pronamespace, a.proname) = (b.pronamespace, b.proname) and a.oid < b.oid,
     generate_series(0, least(a.pronargs, b.pronargs)) as given
where a.pronamespace = 'mesh'::regnamespace and given >= greatest(a.pronargs - a.pronargdefaults, b.pronargs - b.pronargdefaults)
  and (a.proargtypes::oid[])[0:given - 1] = (b.proargtypes::oid[])[0:given - 1]";

/// The routines, in the order in which they were created.
pub(super) async fn read(connection: &mut PgConnection) -> sqlx::Result<Vec<Routine>> {
    let rows = sqlx::query_as(ROUTINES).fetch_all(connection).await?;
    let routine = |(signature, comment, is_security_definer, definition, interface, defaults)| Routine {
        signature,
        comment,
        is_security_definer,
        definition,
        interface,
        defaults,
    };
    Ok(rows.into_iter().map(routine).collect())
}

/// The pairs of overloads between which PostgreSQL could not choose for some call.
pub(super) async fn ambiguous(connection: &mut PgConnection) -> sqlx::Result<Vec<String>> {
    sqlx::query_scalar(AMBIGUOUS).fetch_all(connection).await
}
