//! Finds the programs of the shop's services, which this crate does not have. A program that has them can be their host.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Context;
use cli_base::outcome::Failure;

use crate::{Program, Service};

/// The variable that selects the service to run. It is not an argument, because the command line belongs to the service.
pub const SERVICE: &str = "MESHCTL_SHOP_SERVICE";

/// Whether this program has called [`register`].
static IS_HOST: AtomicBool = AtomicBool::new(false);

/// Records that this program has the shop's services in it, and runs the one that [`SERVICE`] names.
pub fn register() {
    IS_HOST.store(true, Ordering::Relaxed);
}

pub(super) fn is_host() -> bool {
    IS_HOST.load(Ordering::Relaxed)
}

/// Configures the services to run without Cargo: as their own binaries if all are next to this executable, as in the release
/// archive, else inside this executable.
pub(super) fn without_cargo(services: &mut [Service]) -> anyhow::Result<()> {
    let own = std::env::current_exe().context("cannot find this program's own file")?;
    let missing = services.iter().map(|service| own.with_file_name(&service.name)).find(|program| !program.is_file());
    if let Some(missing) = missing.as_ref().filter(|_| !is_host()) {
        return Err(Failure::usage(format!("there is no program {}: put it there", missing.display())));
    }
    for service in services {
        let program = if missing.is_some() {
            service.env.insert(SERVICE.to_owned(), service.name.clone());
            own.clone()
        } else {
            own.with_file_name(&service.name)
        };
        service.program = command(program)?;
    }
    Ok(())
}

fn command(program: PathBuf) -> anyhow::Result<Program> {
    let program = program.into_os_string().into_string();
    let program = program.map_err(|path| Failure::usage(format!("{path:?} is not UTF-8: move the program")))?;
    Ok(Program::Command { serve: vec![program.clone()], migrate: Some(vec![program, "migrate".to_owned()]) })
}
