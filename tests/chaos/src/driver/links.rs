//! Injects network faults between a service and its servers.

use anyhow::Result;
use sagamesh_testkit::{Direction, Proxy};

use super::run::{Run, hold};
use crate::schedule::{Break, End, Service};

impl Run<'_> {
    /// Breaks a link for a while.
    pub(super) async fn break_link(&self, service: Service, end: End, how: Break, millis: u64) -> Result<()> {
        let _held = self.lock(&format!("{service:?} {end:?}")).await;
        let broken = self.links(service, end)?;
        for link in broken {
            begin(link, how).await;
        }
        hold(millis).await;
        for link in broken {
            if matches!(how, Break::HalfOpen | Break::Silent) {
                // Discard the data that was held back, as a network does that drops packets for long.
                link.reset();
            }
            link.heal().await?;
        }
        Ok(())
    }

    /// Disconnects every service from NATS while `done` runs.
    pub(super) async fn without_broker(&self, done: impl Future<Output = Result<()>>) -> Result<()> {
        self.without(&Service::ALL.map(|service| (service, End::Nats)), done).await
    }

    /// Resets the connections over these links, and refuses new ones while `done` runs.
    pub(super) async fn without(&self, ends: &[(Service, End)], done: impl Future<Output = Result<()>>) -> Result<()> {
        let mut locks = Vec::new();
        let mut broken = Vec::new();
        for &(service, end) in ends {
            locks.push(self.lock(&format!("{service:?} {end:?}")).await);
            broken.extend(self.links(service, end)?);
        }
        for link in &broken {
            begin(link, Break::Refused).await;
        }
        done.await?;
        for link in broken {
            link.heal().await?;
        }
        Ok(())
    }

    fn links(&self, service: Service, end: End) -> Result<&[Proxy]> {
        let links = self.shop.servers().links(service.of_shop())?;
        Ok(match end {
            End::Database => std::slice::from_ref(&links.database),
            End::Nats => &links.nats,
        })
    }
}

async fn begin(link: &Proxy, how: Break) {
    match how {
        Break::CutAnswers { bytes } => link.cut_after(Direction::ToClient, bytes),
        Break::CutRequests { bytes } => link.cut_after(Direction::ToServer, bytes),
        Break::Slow { delay_millis } => {
            let delay = std::time::Duration::from_millis(delay_millis);
            Direction::BOTH.into_iter().for_each(|direction| link.delay(direction, delay));
        }
        Break::Throttled { bytes_per_second } => link.throttle(Direction::ToClient, bytes_per_second),
        Break::HalfOpen => link.blackhole(Direction::ToClient),
        Break::Silent => Direction::BOTH.into_iter().for_each(|direction| link.blackhole(direction)),
        Break::Refused => {
            link.refuse().await;
            link.reset();
        }
    }
}
