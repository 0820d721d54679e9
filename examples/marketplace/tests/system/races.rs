//! `meshctl explore --races` finds each kind of race in the sellers' transactions, and passes once it is fixed. Triggers add the
//! statements with the bugs to the real handlers.

use crate::explore::{SELLERS, project_of};

const TABLES: &str = "
    create table tally (name text primary key, n integer not null);
    insert into tally values ('fees', 0), ('stock', 180), ('a', 0), ('b', 0);";

/// A trigger that runs PL/pgSQL before a row is written. Returning null from one on `reservation` refuses the part.
fn before(name: &str, write: &str, body: &str) -> String {
    format!(
        "create function {name}() returns trigger language plpgsql as $$
         declare seen integer; begin {body}; return coalesce(new, old); end $$;
         create trigger {name} before {write} for each row execute function {name}();"
    )
}

/// Adds a fee for each payout.
fn fee(lock: &str) -> String {
    let body = format!(
        "select n into seen from tally where name = 'fees' {lock}; update tally set n = seen + 5 where name = 'fees'"
    );
    before("fee", "insert on balance", &body)
}

/// Lets a seller have seven reservations.
fn capacity(lock: &str) -> String {
    let count = "select count(*) from reservation where split_part(part_id, '/', 2) = split_part(new.part_id, '/', 2)";
    before("capacity", "insert on reservation", &format!("{lock} if ({count}) >= 7 then return null; end if"))
}

/// Takes one of 180 items.
fn stock(lock: &str) -> String {
    let body = format!(
        "select n into seen from tally where name = 'stock' {lock}; if seen < 1 then return null; end if;
         update tally set n = n - 1 where name = 'stock'"
    );
    before("stock", "insert on reservation", &body)
}

/// Locks two rows for Ada's payout, and in the given order for Bob's.
fn locks([first, second]: [&str; 2]) -> String {
    let lock = |of_ada: &str, of_bob: &str| {
        format!(
            "perform from tally where name = case when new.seller = 'ada' then '{of_ada}' else '{of_bob}' end for update"
        )
    };
    before("locks", "insert on balance", &format!("{}; {}", lock("a", first), lock("b", second)))
}

async fn races(code: i32, sql: &[String]) -> String {
    let project = project_of(&[SELLERS], "");
    project.write("load.sql", &format!("{TABLES}{}", sql.concat()));
    project.expect(code, "explore captured/completed.jsonl --races --strict --load sellers=load.sql").await.out
}

#[tokio::test]
async fn a_lost_update_and_a_limit_that_two_transactions_both_pass_are_found() {
    let printed = races(1, &[fee(""), capacity("")]).await;
    let (_, lost) = printed.split_once("! a lost update in sellers\n").unwrap();
    assert!(lost.lines().take(2).all(|line| line.contains("credit-seller  gets PayoutSent[")), "{printed}");
    assert!(lost.contains(r#"tally {"n":5,"name":"fees"}"#) && lost.contains(r#"{"n":10,"name":"fees"}"#), "{printed}");
    // Six copies leave room for one.
    let (_, skew) = printed.split_once("! a write skew in sellers, after 6 further copies").unwrap();
    assert!(skew.contains("answer-offer") && skew.contains("publishes PartRefused"), "{printed}");
}

#[tokio::test]
async fn the_last_of_many_items_sold_twice_and_a_deadlock_are_found() {
    let printed = races(1, &[stock(""), locks(["b", "a"])]).await;
    assert!(
        printed.contains("! a check-then-act race in sellers, after 179 further copies")
            && printed.contains(r#"{"n":-1,"name":"stock"}"#),
        "{printed}"
    );
    let (_, deadlock) = printed.split_once("! a deadlock in sellers\n").unwrap();
    let steps = deadlock.lines().take(2).collect::<String>();
    assert!(steps.contains("/ada]") && steps.contains("/bob]"), "{printed}");
}

/// The journal has values that differ in every run. The loser of the race for a `member` fails, and is right at its second attempt.
#[tokio::test]
async fn they_pass_with_their_locks_beside_times_random_ids_and_a_retry() {
    let tables = "create table journal (id serial, at timestamptz default clock_timestamp(), token uuid default gen_random_uuid());
                  create table member (seller text primary key);";
    let journal = "insert into journal default values;
                   insert into member select new.seller where not exists (select from member where seller = new.seller)";
    let fixed = [
        tables.to_owned(),
        before("a_journal", "insert on balance", journal),
        fee("for update"),
        capacity("perform pg_advisory_xact_lock(1);"),
        stock("for update"),
        locks(["a", "b"]),
    ];
    let printed = races(0, &fixed).await;
    assert_eq!(printed.matches("which is all; failed: 0;").count(), 2, "{printed}");
}
