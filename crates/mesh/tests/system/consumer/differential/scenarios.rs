//! The applications that are compared: a schema, the settings of its connections, and what its handlers do.

use super::habits::Habit;

pub(super) struct Scenario {
    pub(super) name: &'static str,
    /// Follows the tables that every scenario has.
    pub(super) schema: &'static str,
    /// Follows the settings that every connection gets.
    pub(super) on_connect: &'static str,
    /// The handlers draw from these, and from [`Habit::ORDINARY`].
    pub(super) habits: &'static [Habit],
    /// One member of each of the first batches has one of these. The last batch has none.
    pub(super) troubles: &'static [Habit],
    /// Text of the results, which shows that the scenario has done what it is about.
    pub(super) shows: &'static str,
}

const ORDINARY: Scenario = Scenario { name: "", schema: "", on_connect: "", habits: &[], troubles: &[], shows: "" };

/// These keep their batches.
pub(super) static PLAIN: [Scenario; 3] = [
    Scenario {
        name: "failures, locks and slow statements",
        troubles: &[Habit::IgnoresLock, Habit::Fails, Habit::Rejects, Habit::IgnoresDelay],
        shows: "IgnoresLock done",
        ..ORDINARY
    },
    Scenario {
        name: "row security by a setting that is made on connect, and a trigger for a timestamp",
        schema: "
            create function touch() returns trigger language plpgsql as $$ begin new.updated_at := now(); return new; end $$;
            create trigger touch before update on account for each row execute function touch()",
        habits: &[Habit::UpdatesAccount],
        shows: "CountsSecrets 2",
        ..ORDINARY
    },
    Scenario {
        name: "a deferred foreign key",
        habits: &[Habit::InsertsParentFirst, Habit::RemovesOrphans],
        troubles: &[Habit::InsertsChildFirst, Habit::LeavesOrphan],
        shows: "InsertsChildFirst",
        ..ORDINARY
    },
];

/// The statements are plain, and would leave other results in a batch.
pub(super) static NO_PLAIN_SCHEMA: [Scenario; 4] = [
    Scenario {
        name: "a trigger that keeps one version for each transaction",
        schema: "
            create table history (tx xid8 primary key, version bigint);
            create function keep() returns trigger language plpgsql as $$ begin
                insert into history values (pg_current_xact_id(), new.version) on conflict do nothing;
                if found then insert into seen values (0, -1, 'kept a version'); end if;
                return null;
            end $$;
            create trigger keep after update on account for each row execute function keep()",
        habits: &[Habit::UpdatesAccount],
        shows: "kept a version",
        ..ORDINARY
    },
    Scenario {
        name: "a trigger that sets the tenant",
        schema: "
            create function enter() returns trigger language plpgsql as $$ begin
                perform set_config('app.tenant', 't2', true);
                return null;
            end $$;
            create trigger enter after insert on wish for each row execute function enter()",
        habits: &[Habit::Wishes],
        shows: "CountsSecrets 3",
        ..ORDINARY
    },
    Scenario {
        name: "a trigger that waits for the commit",
        schema: "
            create function sum_up() returns trigger language plpgsql as $$ begin
                insert into seen select new.n, -1, count(*) || ' habits' from seen where n = new.n and place >= 0;
                return null;
            end $$;
            create constraint trigger sum_up after insert on wish deferrable initially deferred
                for each row execute function sum_up()",
        habits: &[Habit::Wishes],
        shows: " habits",
        ..ORDINARY
    },
    Scenario {
        name: "a trigger that catches errors",
        schema: "
            create function grant_wish() returns trigger language plpgsql as $$ begin
                perform pg_advisory_xact_lock(new.n);
                insert into seen values (new.n, -1, 'granted');
                return null;
            exception when others then
                insert into seen values (new.n, -1, 'refused');
                return null;
            end $$;
            create trigger grant_wish after insert on wish for each row execute function grant_wish()",
        troubles: &[Habit::WishesWhileLocked],
        shows: "granted",
        ..ORDINARY
    },
];

/// The schema is plain, and the statements or the connections are not.
pub(super) static NO_PLAIN_WORK: [Scenario; 5] = [
    Scenario {
        name: "row security by a local setting",
        habits: &[Habit::SetsTenant],
        shows: "CountsSecrets 3",
        ..ORDINARY
    },
    Scenario { name: "the transaction's id", habits: &[Habit::CountsOwnRows], shows: "CountsOwnRows 0", ..ORDINARY },
    Scenario {
        name: "the bare connection",
        habits: &[Habit::CatchesInSavepoint, Habit::SetsTenantOnConnection],
        shows: "CatchesInSavepoint refused",
        ..ORDINARY
    },
    Scenario {
        name: "repeatable read",
        on_connect: "set default_transaction_isolation = 'repeatable read'",
        shows: "Tokyo repeatable read",
        ..ORDINARY
    },
    Scenario {
        name: "serializable",
        on_connect: "set default_transaction_isolation = 'serializable'",
        shows: "Tokyo serializable",
        ..ORDINARY
    },
];
