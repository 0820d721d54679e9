use sagamesh_testkit::{Postgres, PostgresOptions};
use sandbox::rows::{Reader, Unstable};
use sqlx::postgres::PgDatabaseError;

use super::*;
use crate::races::results::{Evidence, RunResult};
use crate::report::races::Fault;

const TABLES: &str = "
    create table flight (id int primary key, code int unique, seats int);
    create table booking (id serial, flight int references flight);
    create table scratch (n int)";

const RESET: &str = "
    delete from booking; delete from flight; alter sequence booking_id_seq restart;
    insert into flight values (1, 1, 1), (2, 2, 1)";

/// A database with the gate, and two connections of the role that owns its tables.
struct Bed {
    gate: PgConnection,
    first: PgConnection,
    second: PgConnection,
    _server: Postgres,
}

async fn execute(connection: &mut PgConnection, sql: &'static str) -> sqlx::Result<()> {
    sqlx::raw_sql(sql).execute(connection).await.map(drop)
}

impl Bed {
    async fn start() -> Self {
        let server = Postgres::start(PostgresOptions::new().without_fsync()).await.unwrap();
        server.create_role_database("flights", "flights").await.unwrap();
        let url = server.url_for("flights", "flights");
        let mut first = PgConnection::connect(&url).await.unwrap();
        for sql in ["create schema mesh", TABLES, RESET] {
            execute(&mut first, sql).await.unwrap();
        }
        let mut gate = PgConnection::connect(&server.url("flights")).await.unwrap();
        execute(&mut gate, "set session_replication_role = replica").await.unwrap();
        install(&mut gate).await.unwrap();
        let second = PgConnection::connect(&url).await.unwrap();
        Self { gate, first, second, _server: server }
    }

    /// The progress of the second transaction while the first is held at a point. Only a deadlock may fail either.
    async fn overlap(&mut self, point: Point, first: &'static str, second: &'static str) -> Option<Meanwhile> {
        execute(&mut self.gate, RESET).await.unwrap();
        let first = execute(&mut self.first, first);
        let second = execute(&mut self.second, second);
        let Overlap { meanwhile, outputs } = overlap(&mut self.gate, point, first, second).await.unwrap()?;
        let errors: Vec<String> = outputs.into_iter().filter_map(Result::err).map(|error| error.to_string()).collect();
        // On a busy machine PostgreSQL may find the deadlock before the gate does.
        if meanwhile == Meanwhile::Deadlocked || errors.iter().any(|error| error.contains("deadlock detected")) {
            return Some(Meanwhile::Deadlocked);
        }
        assert!(errors.is_empty(), "at {point:?}: {errors:?}");
        Some(meanwhile)
    }

    /// Whether holding the first transaction at any of its points leads to a deadlock.
    async fn can_deadlock(&mut self, first: &'static str, second: &'static str) -> bool {
        assert!(self.overlap(Point::Commit, first, second).await.is_some());
        let mut number = 1;
        while let Some(meanwhile) = self.overlap(Point::Access(number), first, second).await {
            if meanwhile == Meanwhile::Deadlocked {
                return true;
            }
            number += 1;
        }
        false
    }

    async fn result(&mut self) -> RunResult {
        let reader = Reader::new(&mut self.gate).await.unwrap();
        RunResult::of_tables(reader.read(&mut self.gate).await.unwrap())
    }

    /// The fault of a transaction that races with itself.
    async fn fault(&mut self, sql: &'static str) -> Fault {
        assert_eq!(self.overlap(Point::Commit, sql, sql).await, Some(Meanwhile::Waited));
        let overlapped = self.result().await;
        execute(&mut self.gate, RESET).await.unwrap();
        let before = self.result().await;
        execute(&mut self.first, sql).await.unwrap();
        let alone = self.result().await;
        execute(&mut self.first, sql).await.unwrap();
        let serial = self.result().await;
        let evidence = Evidence {
            before: &before.tables,
            alone: [&alone, &alone],
            serial: [&serial, &serial],
            overlapped: &overlapped,
            unstable: &Unstable::default(),
        };
        evidence.fault()
    }
}

#[tokio::test]
async fn the_gate_does_not_change_what_a_transaction_does() {
    let mut bed = Bed::start().await;
    // Django's save() names a unique column. That must not take a lock which the other's foreign key blocks.
    let save = "insert into booking (flight) values (1); update flight set code = code, seats = seats - 1 where id = 1";
    assert!(!bed.can_deadlock(save, save).await);

    let truncate = "insert into scratch values (1); truncate scratch; alter table scratch alter n set default 0";
    let last_value = "insert into booking (flight) values (1); do 'begin assert lastval() = 1; end'";
    let reads_last_value = "select nextval('booking_id_seq'); update flight set seats = 0;
                            do 'begin assert lastval() = currval(''booking_id_seq''); end'";
    for sql in [truncate, last_value, reads_last_value] {
        for point in [Point::Commit, Point::Access(1)] {
            assert_eq!(bed.overlap(point, sql, "select").await, Some(Meanwhile::Ended), "{sql}");
        }
    }

    let violation = execute(&mut bed.first, "insert into flight values (3, 1, 1)").await.unwrap_err();
    let detail = violation.as_database_error().unwrap().downcast_ref::<PgDatabaseError>().detail();
    assert!(detail.is_some_and(|detail| detail.contains("(code)=(1)")), "{violation}");

    let mut copy = bed.first.copy_in_raw("copy scratch from stdin").await.unwrap();
    copy.send(b"7\n".as_slice()).await.unwrap();
    assert_eq!(copy.finish().await.unwrap(), 1);
}

#[tokio::test]
async fn a_deadlock_is_found_between_two_statements_and_between_two_rows_of_one() {
    let mut bed = Bed::start().await;
    let functions = "
        create function lock_each(ids int[]) returns void language plpgsql as $$
        declare wanted int;
        begin
            foreach wanted in array ids loop perform from flight where id = wanted for update; end loop;
            insert into scratch values (1);
        end $$;
        create function update_all(ids int[]) returns void language sql as $$
            insert into flight select unnest(ids) on conflict (id) do update set seats = 0 $$;
        -- From its sixth execution, PostgreSQL would keep the plan of a statement.
        select lock_each('{1, 2, 1, 2, 1, 2, 1, 2}')";
    execute(&mut bed.first, functions).await.unwrap();
    assert!(bed.can_deadlock("select lock_each('{1, 2}')", "select lock_each('{2, 1}')").await);
    assert!(!bed.can_deadlock("select lock_each('{1, 2}')", "select lock_each('{1, 2}')").await);
    assert!(bed.can_deadlock("select update_all('{1, 2}')", "select update_all('{2, 1}')").await);
}

#[tokio::test]
async fn a_lost_update_is_told_from_a_check_that_both_transactions_pass() {
    let mut bed = Bed::start().await;
    let overwrites = "do 'declare seen int = (select seats from flight where id = 1);
                          begin update flight set seats = seen + 5 where id = 1; end'";
    assert_eq!(bed.fault(overwrites).await, Fault::LostUpdate);

    let checks = "do 'begin if (select seats from flight where id = 1) > 0 then
                          update flight set seats = seats - 1 where id = 1; end if; end'";
    assert_eq!(bed.fault(checks).await, Fault::CheckThenAct);

    // Both writes are there, and both steps act in every order: the second only adds a stale value.
    let adds_stale_value = "do 'declare seen int = (select seats from flight where id = 1);
                                begin update flight set seats = seats + seen where id = 1; end'";
    assert_eq!(bed.fault(adds_stale_value).await, Fault::NotSerializable);
}
