//! Reads from the stored jobs what they have done with some dead letters.

use protocol::history::{ENTRIES_MAX, Entry, Subject};

use super::job::{Job, Member};
use super::redriver::KvRedriver;
use crate::nats::bucket::KvError;

impl KvRedriver {
    pub(super) async fn read_history(&self, subject: &Subject) -> Result<Vec<Entry>, KvError> {
        let mut entries = Vec::new();
        for job in self.jobs.all().await? {
            if matches!(subject, Subject::Operation(id) if *id != job.operation_id) {
                continue;
            }
            let members = self.jobs.members(&job).await?;
            let wanted = members.iter().take(job.done).filter(|member| is_about(subject, member));
            entries.extend(wanted.map(|member| entry(&job, member)));
            if entries.len() >= usize::from(ENTRIES_MAX) {
                break;
            }
        }
        entries.truncate(usize::from(ENTRIES_MAX));
        Ok(entries)
    }
}

fn is_about(subject: &Subject, member: &Member) -> bool {
    match subject {
        Subject::Letter(id) => member.id == *id,
        Subject::Events(events) => events.contains(&member.event_id),
        Subject::Operation(_) => true,
    }
}

fn entry(job: &Job, member: &Member) -> Entry {
    Entry {
        id: member.id,
        event_id: member.event_id,
        subscriber: member.subscriber.clone(),
        attempts: None,
        error: None,
        outcome: job.outcome_of(member).unwrap_or("unknown").to_owned(),
        at: job.time(),
        who: job.requested_by.clone(),
        because: job.reason.clone(),
    }
}
