//! Dispatches every fault to its implementation, and injects the faults of processes.

use std::collections::BTreeMap;

use acceptance::shop::Replica;
use anyhow::{Context, Result, ensure};
use futures_util::future::{try_join, try_join_all};

use super::run::{Run, hold};
use crate::schedule::{Action, End, Fault, Process, Service};

/// How long a service works between two changes of its replicas.
const STEP_MILLIS: u64 = 1_500;

impl Run<'_> {
    /// Injects a fault, and then heals it.
    pub(super) async fn inject(&self, fault: &Fault) -> Result<()> {
        match fault {
            Fault::FailPoint { process, action, .. } => self.attend(*process, *action).await,
            Fault::Kill { process } => self.kill(self.replica(*process)).await,
            Fault::SidecarKill { process } => self.kill(self.sidecar(*process)?).await,
            Fault::SidecarPause { process, millis } => self.pause(self.sidecar(*process)?, *millis).await,
            Fault::KillBoth { service } => self.kill_both(*service).await,
            Fault::MailerKill { replica } => self.kill_mailer(*replica).await,
            // The armed processes kill themselves.
            Fault::MailersDie { .. } => Ok(()),
            Fault::MailServer { how, millis } => self.spoil_mail_server(*how, *millis).await,
            Fault::Terminate { process } => {
                let _held = self.lock(self.replica(*process).name()).await;
                self.replica(*process).term().await.map(drop)
            }
            Fault::Rescaled { service } => self.rescale(*service).await,
            Fault::Pause { process, millis } => self.pause(self.replica(*process), *millis).await,
            Fault::Clock { process, seconds, millis } => self.wrong_clock(*process, *seconds, *millis).await,
            Fault::FilesLimited { process, millis } => self.limit_files(*process, *millis).await,
            Fault::MemoryLimited { process, millis } => self.limit_memory(*process, *millis).await,
            Fault::RedeliveryStorm { service, millis } => self.redelivery_storm(*service, *millis).await,
            Fault::Link { service, end, how, millis } => self.break_link(*service, *end, *how, *millis).await,
            Fault::BrokerKill { millis } => self.kill_broker(*millis).await,
            Fault::BrokerRestart => self.restart_broker().await,
            Fault::NodeKill { leads, millis } => self.kill_node(*leads, *millis).await,
            Fault::NodeIsolated { leads, how, millis } => self.isolate_node(*leads, *how, *millis).await,
            Fault::RoutesLost { leads } => self.cut_routes(*leads).await,
            Fault::NodeDamaged { millis } => self.damage_node(*millis).await,
            Fault::NodesRolledBack { nodes, millis } => self.roll_back_nodes(*nodes, *millis).await,
            Fault::DatabaseCrash { service, millis } => self.crash_database(*service, *millis).await,
            Fault::DatabaseFailover { service, millis } => self.fail_over(*service, *millis).await,
            Fault::DatabaseRestart { service } => self.restart_database(*service).await,
            Fault::DatabaseClock { service, seconds, millis } => {
                self.wrong_database_clock(*service, *seconds, *millis).await
            }
            Fault::SessionsEnded { service } => self.end_sessions(*service).await,
            Fault::OutboxLocked { service, millis } => self.lock_outbox(*service, *millis).await,
            Fault::StockLocked { millis } => self.lock_stock(*millis).await,
            Fault::RowLocked { millis } => self.lock_row(*millis).await,
            Fault::Overload { millis } => self.overload(*millis).await,
            Fault::SessionsUsedUp { service, millis } => self.use_up_sessions(*service, *millis).await,
            Fault::TransactionOpen { service, millis } => self.stay_in_transaction(*service, *millis).await,
            Fault::LateCommits { service, commits, delay_millis } => {
                self.delay_commits(*service, *commits, *delay_millis).await
            }
            Fault::Expired { service } => self.until_removed(*service).await,
            Fault::DatabaseFlushesFail { service, millis } => self.fail_database_flushes(*service, *millis).await,
            Fault::DatabaseDiskFull { service, log, millis } => self.fill_database_disk(*service, *log, *millis).await,
            Fault::DatabaseDiskSlow { service, delay_millis, millis } => {
                self.slow_database_disk(*service, *delay_millis, *millis).await
            }
            Fault::SlowDisk { delay_millis, millis } => self.slow_disk(*delay_millis, *millis).await,
            Fault::DiskFull { millis } => self.fill_disk(*millis).await,
            Fault::WritesFail { millis } => self.fail_writes(*millis).await,
            Fault::FlushesFail { millis } => self.fail_flushes(*millis).await,
            Fault::FirstEventsRefused { millis } => self.refuse_first_events(*millis).await,
            Fault::Reversed { service } => self.reverse(*service).await,
            Fault::Duplicates { copies } => self.store_again(*copies).await,
            Fault::Burst { copies } => self.store_burst(*copies).await,
            Fault::Poison { heard_by, how } => self.poison(*heard_by, *how).await,
            Fault::Hopeless => self.hopeless().await,
            Fault::Deadly => self.deadly().await,
            Fault::Stuck => self.stuck().await,
            Fault::Redriven => self.redriven().await,
            Fault::DurableRecreated { service } => self.recreate_durable(*service).await,
            Fault::StoreRolledBack { millis } => self.roll_back(*millis).await,
            Fault::EventsDeleted { events } => self.delete_events(*events).await,
            Fault::StreamRecreated => self.recreate_stream().await,
        }
    }

    pub(super) async fn kill_both(&self, service: Service) -> Result<()> {
        let [first, second] = [0, 1].map(|replica| self.replica(Process::new(service, replica)));
        let _held = (self.lock(first.name()).await, self.lock(second.name()).await);
        try_join(first.kill9(), second.kill9()).await.map(drop)
    }

    async fn rescale(&self, service: Service) -> Result<()> {
        let replicas = self.shop.replicas(service.of_shop());
        try_join_all(replicas[2..].iter().map(Replica::down)).await?;
        hold(STEP_MILLIS).await;
        replicas[2..].iter().for_each(Replica::up);
        for replica in replicas {
            hold(STEP_MILLIS).await;
            let _held = self.lock(replica.name()).await;
            replica.ready().await?;
            replica.term().await?;
        }
        Ok(())
    }

    pub(super) fn replica(&self, process: Process) -> &Replica {
        // Every service was started with at least two.
        &self.shop.replicas(process.service.of_shop())[process.replica]
    }

    fn sidecar(&self, process: Process) -> Result<&Replica> {
        self.replica(process).sidecar().with_context(|| format!("{process} has no sidecar"))
    }

    /// Restarts processes with their fail-points armed. Several faults for one replica go to its successive processes.
    pub(super) async fn arm(&self) -> Result<()> {
        let mut armed: BTreeMap<(Service, usize), Vec<String>> = BTreeMap::new();
        for event in &self.schedule.events {
            match &event.what {
                Fault::FailPoint { process, point, hit, action } => {
                    let action = match action {
                        Action::Kill => "kill".to_owned(),
                        Action::Panic => "panic".to_owned(),
                        Action::Sleep { millis } => format!("sleep:{millis}"),
                        Action::Stop { .. } | Action::CutOff { .. } => "stop".to_owned(),
                    };
                    let slot = (process.service, process.replica);
                    armed.entry(slot).or_default().push(format!("{point}={hit}:{action}"));
                }
                Fault::MailersDie { point, hit } => self.arm_mailers(point, *hit).await?,
                // Insert the rows before the restart, because a process deletes expired rows when it starts.
                Fault::Expired { service } => self.expire(*service).await?,
                _ => {}
            }
        }
        let restarts = armed.into_iter().map(|((service, replica), faults)| {
            let variables = faults.into_iter().map(|fault| ("MESH_FAILPOINT", fault));
            let restart = self.replica(Process::new(service, replica)).restart_with(variables);
            self.shop.servers().at_home(service.of_shop().name(), replica, restart)
        });
        try_join_all(restarts).await.map(drop)
    }

    /// Waits until an armed process has paused at its fail-point, and performs the part of the action that needs outside help.
    async fn attend(&self, process: Process, action: Action) -> Result<()> {
        let replica = self.replica(process);
        match action {
            Action::Kill | Action::Panic | Action::Sleep { .. } => Ok(()),
            // The point never fired, which the verdict reports.
            _ if replica.stopped().await.is_err() => Ok(()),
            Action::Stop { millis } => self.pause(replica, millis).await,
            Action::CutOff { millis } => {
                let alone = async {
                    replica.thaw().await?;
                    hold(millis).await;
                    Ok(())
                };
                self.without(&[End::Database, End::Nats].map(|end| (process.service, end)), alone).await
            }
        }
    }

    async fn kill(&self, replica: &Replica) -> Result<()> {
        let _held = self.lock(replica.name()).await;
        replica.kill9().await
    }

    async fn pause(&self, replica: &Replica, millis: u64) -> Result<()> {
        let _held = self.lock(replica.name()).await;
        let paused = replica.process().await?;
        replica.freeze().await?;
        hold(millis).await;
        // Resume the process that was paused, even if another has replaced it.
        paused.cont();
        replica.thaw().await
    }

    async fn wrong_clock(&self, process: Process, seconds: i64, millis: u64) -> Result<()> {
        // The skew belongs to the machine, so a restarted process inherits it.
        let _held = self.lock(&format!("clock of {process}")).await;
        if self.schedule.machine_clocks {
            // If the clock's library cannot be loaded, the process only prints a warning and keeps the correct time.
            let loaded =
                std::fs::read_to_string(format!("/proc/{}/maps", self.replica(process).process().await?.pid()))?;
            ensure!(
                loaded.contains(sagamesh_testkit::AdjustableClock::LIBRARY_EXTENSION),
                "{process} has not loaded its clock"
            );
        }
        self.replica(process).put_clock(seconds)?;
        hold(millis).await;
        self.replica(process).put_clock(0)
    }
}
