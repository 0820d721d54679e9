//! Builds that break a promise on purpose, so that the chaos suite can show that it would notice.
//!
//! Without the feature `broken` every question here is answered `false` at compile time. With it, `MESH_BROKEN` names the one
//! promise that the process breaks. One feature and a variable, not a feature for each: one build then serves every break, and
//! what is compared differs in nothing else. A build with optimisations cannot have the feature at all.

#[cfg(all(feature = "broken", not(debug_assertions)))]
compile_error!("the feature `broken` breaks promises on purpose and must not be in a release build");

/// A promise to break.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Break {
    /// Deliveries leave no trace in the inbox.
    NoInbox,
    /// A message is acknowledged as soon as it is taken in hand.
    AckBeforeCommit,
    /// A row counts as sent before it is published.
    MarkBeforePublish,
    /// A publish whose outcome is unknown counts as sent.
    UnknownIsSent,
    /// A row that was not stored does not hold back the later ones of its key.
    KeyNotHeldBack,
    /// Rows are shared out among relays and not keys, as by `for update skip locked` alone.
    RowsShared,
    /// The outbox is read from a position that moves with what was seen.
    Cursor,
    /// What the stream has lost stays lost.
    NoRepublish,
    /// The inbox knows a message by its place in the stream.
    InboxBySequence,
    /// A request that is repeated with its `Idempotency-Key` is done again.
    KeyIgnored,
    /// Leases run out by the clock of whoever writes them.
    #[cfg(feature = "broken")]
    OwnClock,
    /// What cannot be handled is acknowledged and kept nowhere.
    LettersDropped,
    /// Every process counts the attempts of a delivery by itself, and a new one begins anew.
    AttemptsInMemory,
    /// A fact is in the stream if that has come as far as its place, whichever stream it was.
    CursorWithoutEpoch,
    /// A letter is redriven by publishing its message again.
    #[cfg(feature = "broken")]
    RedriveByStream,
}

#[cfg(not(feature = "broken"))]
#[inline(always)]
pub(crate) const fn is(_: Break) -> bool {
    false
}

#[cfg(feature = "broken")]
pub(crate) use armed::{arm, is, publish_again, seconds_ahead};

#[cfg(feature = "broken")]
mod armed {
    use std::str::FromStr;
    use std::sync::OnceLock;

    use sqlx::PgPool;

    use super::Break;
    use crate::base::clock::Clock;

    static ARMED: OnceLock<Break> = OnceLock::new();

    const NAMES: [(&str, Break); 15] = [
        ("no-inbox", Break::NoInbox),
        ("ack-before-commit", Break::AckBeforeCommit),
        ("mark-before-publish", Break::MarkBeforePublish),
        ("unknown-is-sent", Break::UnknownIsSent),
        ("key-not-held-back", Break::KeyNotHeldBack),
        ("rows-shared", Break::RowsShared),
        ("cursor", Break::Cursor),
        ("no-republish", Break::NoRepublish),
        ("inbox-by-sequence", Break::InboxBySequence),
        ("key-ignored", Break::KeyIgnored),
        ("own-clock", Break::OwnClock),
        ("letters-dropped", Break::LettersDropped),
        ("attempts-in-memory", Break::AttemptsInMemory),
        ("cursor-without-epoch", Break::CursorWithoutEpoch),
        ("redrive-by-stream", Break::RedriveByStream),
    ];

    impl FromStr for Break {
        type Err = String;

        fn from_str(name: &str) -> Result<Self, String> {
            let found = NAMES.iter().find(|(known, _)| *known == name).map(|(_, known)| *known);
            found.ok_or_else(|| format!("there are {}", NAMES.map(|(name, _)| name).join(", ")))
        }
    }

    /// Breaks this promise from now on, in this process.
    pub(crate) fn arm(promise: Break) {
        if ARMED.set(promise).is_ok() {
            tracing::warn!(?promise, "this process breaks a promise on purpose");
        }
    }

    pub(crate) fn is(promise: Break) -> bool {
        ARMED.get() == Some(&promise)
    }

    /// What a lease is longer by for a process that goes by its own clock: how far that is ahead of the database's.
    pub(crate) async fn seconds_ahead(pool: &PgPool, clock: &dyn Clock) -> sqlx::Result<f64> {
        if !is(Break::OwnClock) {
            return Ok(0.0);
        }
        let now: time::OffsetDateTime = sqlx::query_scalar("select clock_timestamp()").fetch_one(pool).await?;
        Ok((clock.now().as_offset() - now).as_seconds_f64())
    }

    /// Puts the message of a letter into the outbox in place of the letter.
    pub(crate) async fn publish_again(pool: &PgPool, letter: i64) -> sqlx::Result<()> {
        sqlx::query(
            "with letter as (delete from mesh.dead_letter where id = $1 returning *)
             insert into mesh.outbox (bucket_group, event_id, subject, event_type, partition_key, key_version, headers, payload)
             select 0, event_id, subject, event_type, partition_key, 1, headers, payload from letter",
        )
        .bind(letter)
        .execute(pool)
        .await?;
        Ok(())
    }
}
