//! The clocks of nodes. Every frame and every snapshot contains the sender's clock, and the receiver advances its own
//! clock before it processes the rest.

use base::{HybridClock, NodeId, Timestamp};
use tonic::Status;

use crate::messages::frame::Frame;
use crate::messages::hello::Hello;

/// The first frame of a stream.
pub(crate) fn first_frame(clock: &HybridClock, hello: Hello) -> Frame {
    Frame {
        hello: Some(Hello { clocks: Some(clock.state()), ..hello }),
        clock: tell(clock),
        ..Frame::default()
    }
}

/// Takes the clocks in the first frame of another node, whose hello was checked. Precedes [`hear`].
pub(crate) fn greet(clock: &HybridClock, first: &Frame) {
    if let Some(Hello { clocks: Some(state), node, to, .. }) = &first.hello {
        clock.greet(first.clock, *state, node < to);
    }
}

/// This node's clock, as sent to other nodes. Read it after everything else in the message is complete, because
/// nothing in the message may be later.
pub(crate) fn tell(clock: &HybridClock) -> Timestamp {
    clock.now()
}

/// Advances the clock of the node `own` to the one that `from` has sent. Fails with `FailedPrecondition` and a
/// sentence for operators if that clock is too far ahead, because one of the two must be wrong.
pub(crate) async fn hear(
    clock: &HybridClock,
    own: NodeId,
    from: NodeId,
    told: Timestamp,
    name_of: impl Fn(NodeId) -> String,
) -> Result<(), Status> {
    clock.hear(told).await.map_err(|ahead| {
        let [own, from] = [own, from].map(name_of);
        let ahead_s = ahead.ahead_ms / 1000;
        Status::failed_precondition(format!(
            "the clock of {from} is {ahead_s} s ahead of that of {own}: correct the clock that is wrong"
        ))
    })
}
