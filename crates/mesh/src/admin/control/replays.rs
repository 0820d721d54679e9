//! The endpoints of `meshctl capture` and `meshctl replay`.

use bytes::Bytes;
use replay::protocol::{CaptureRequest, FLOWS_MAX};

use super::encode;
use super::request::{self, Refused};
use crate::admin::replay::{Records, Replayer};

pub(super) async fn capture<I: Records>(replayer: &Replayer<I>, body: &[u8]) -> Result<Bytes, Refused> {
    let request: CaptureRequest = request::read(body)?;
    if request.flows.len() > FLOWS_MAX {
        return Err(Refused::Bad(format!("at most {FLOWS_MAX} flows in one request")));
    }
    encode(&replayer.capture(request).await.map_err(|error| Refused::failed(&*error))?)
}

pub(super) async fn step<I: Records>(replayer: &Replayer<I>, body: &[u8]) -> Result<Bytes, Refused> {
    if !replayer.in_sandbox {
        return Err(Refused::NotFound("this process is not in a sandbox".to_owned()));
    }
    encode(&replayer.step_and_publish(request::read(body)?).await)
}
