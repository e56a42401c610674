//! Receives the frames of one stream from another node, and sends the replies to its requests.
//!
//! `server` creates one for every stream. Always holds:
//! - Raft messages are passed on in order, and do not wait for the execution of requests. A large frame may wait briefly for memory.
//! - A request that exceeds the peer's limit is refused before it is executed.
//! - A request is cancelled when the peer cancels it or the stream ends. Its reply is then dropped.

use std::collections::{BTreeMap, VecDeque};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use base::cbor::{Rope, USUAL_BYTES, decode_shared, encode_shared};
use base::limits::{PEER_ANSWER_BYTES_MAX, PEER_FRAME_BYTES};
use base::{Code, Error, HybridClock, Interrupt, InterruptReason, NodeId};
use bytes::Bytes;
use futures::{FutureExt, Stream};
use parking_lot::Mutex;
use raft::eraftpb::Message;
use replica::batching::Batching;
use router::peer::{PeerFailure, PeerReply, PeerRequest};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, watch};
use tonic::{Status, Streaming};

use crate::clock::{first_frame, hear, tell};
use crate::fence::Admitted;
use crate::link::{ROOM_UNIT_BYTES, SINGLE_BYTES_MAX, request_units};
use crate::messages::frame::{Frame, Numbered};
use crate::messages::hello::Hello;
use crate::messages::raft_message::RaftMessage;
use crate::pieces::Joiner;
use crate::presence::Presence;
use crate::service::Service;

/// How often a frame that waits for the bound of the clock asks whether the disk hangs.
const DISK_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The reading side of a stream.
pub(crate) struct Incoming {
    pub(crate) own: NodeId,
    pub(crate) from: NodeId,
    pub(crate) admitted: Admitted,
    pub(crate) clock: Arc<HybridClock>,
    pub(crate) presence: Arc<Presence>,
    pub(crate) service: Arc<dyn Service>,
    /// Limits the running requests of this peer, on all of its streams.
    pub(crate) room: Arc<Semaphore>,
    pub(crate) answers: Arc<Answers>,
    /// The running requests of this stream.
    pub(crate) running: Arc<Running>,
}

/// In whatever way reading ends, the stream must be closed and its requests cancelled.
impl Drop for Incoming {
    fn drop(&mut self) {
        self.answers.close(None);
        self.running.cancel_all();
    }
}

/// The interrupts of a stream's running requests, by number.
#[derive(Default)]
pub(crate) struct Running {
    interrupts: Mutex<BTreeMap<u64, Interrupt>>,
}

impl Running {
    fn begin(&self, sequence: u64) -> Interrupt {
        let interrupt = Interrupt::new();
        self.interrupts.lock().insert(sequence, interrupt.clone());
        interrupt
    }

    fn end(&self, sequence: u64) {
        self.interrupts.lock().remove(&sequence);
    }

    fn cancel(&self, sequence: u64) {
        if let Some(interrupt) = self.interrupts.lock().get(&sequence) {
            interrupt.raise(InterruptReason::ClientLeft);
        }
    }

    fn cancel_all(&self) {
        let interrupts = self.interrupts.lock();
        interrupts.values().for_each(|interrupt| interrupt.raise(InterruptReason::ClientLeft));
    }
}

impl Incoming {
    /// Reads frames until the stream ends or the node is stopping.
    pub(crate) async fn read(self, frames: Streaming<Frame>, mut stopped: watch::Receiver<bool>) {
        let end = tokio::select! {
            biased;
            _ = stopped.wait_for(|stopped| *stopped) => Some(stopping()),
            end = self.take_all(frames) => end,
        };
        self.answers.close(end);
    }

    /// Processes frames until the stream ends. Returns the reason if this node ends it.
    async fn take_all(&self, mut frames: Streaming<Frame>) -> Option<Status> {
        let mut joiner = Joiner::default();
        loop {
            let frame = match frames.message().await {
                Ok(frame) => frame?,
                Err(status) => {
                    tracing::debug!(peer = %self.from, reason = status.message(), "a stream of another node has ended");
                    return None;
                }
            };
            if let Some(bytes) = joiner.announced_bytes(&frame) {
                self.service.await_memory(bytes).await;
            }
            let frame = match joiner.add(frame) {
                Ok(Some(frame)) => frame,
                Ok(None) => continue,
                Err(status) => return Some(status),
            };
            if let Err(status) = self.admitted.hear(frame.writes, frame.appended) {
                return Some(status);
            }
            self.presence.note(self.from);
            let heard = tokio::select! {
                biased;
                heard = hear(&self.clock, self.own, self.from, frame.clock, |node| self.admitted.name_of(node)) => heard,
                // The clock cannot follow without the disk. Pings are still answered, so the peer would wait for its requests for ever.
                () = self.disk_hangs() => Err(Status::unavailable("its disk hangs")),
            };
            if let Err(status) = heard {
                return Some(status);
            }
            self.take(frame);
        }
    }

    async fn disk_hangs(&self) {
        loop {
            tokio::time::sleep(DISK_CHECK_INTERVAL).await;
            if self.service.has_hung_disk() {
                return;
            }
        }
    }

    /// Processes the content of a frame.
    fn take(&self, frame: Frame) {
        for group in frame.raft {
            // Usually there is one. Room for four would be more than the allocator keeps ready.
            let mut messages = Vec::with_capacity(1);
            messages.extend(group.messages.into_iter().filter_map(|message| self.raft(message)));
            if !messages.is_empty() {
                self.service.receive(self.from, group.shard, messages);
            }
        }
        for request in frame.requests {
            let units = request_units(request.content.len_bytes());
            let permit = self.room.clone().try_acquire_many_owned(units).ok();
            let (sequence, running) = (request.sequence, self.running.clone());
            let interrupt = running.begin(sequence);
            let handling =
                handle(self.from, self.service.clone(), self.answers.clone(), request, interrupt, permit);
            tokio::spawn(async move {
                handling.await;
                running.end(sequence);
            });
        }
        frame.cancelled.into_iter().for_each(|sequence| self.running.cancel(sequence));
    }

    /// Decodes a Raft message. An invalid one is dropped, because Raft tolerates the loss of messages.
    fn raft(&self, message: Rope) -> Option<Message> {
        let read = decode_shared::<RaftMessage>(&message.into_bytes()).and_then(Message::try_from);
        read.inspect_err(
            |error| tracing::warn!(peer = %self.from, %error, "an invalid Raft message was dropped"),
        )
        .ok()
    }
}

/// The status with which streams end when the node is stopping.
pub(crate) fn stopping() -> Status {
    Status::unavailable("the node is stopping")
}

/// Executes one request and queues its reply.
async fn handle(
    from: NodeId,
    service: Arc<dyn Service>,
    answers: Arc<Answers>,
    request: Numbered,
    interrupt: Interrupt,
    permit: Option<OwnedSemaphorePermit>,
) {
    let Numbered { sequence, content } = request;
    let done = match permit {
        Some(_) => perform(from, &*service, content.into_bytes(), interrupt).await,
        None => Err(PeerFailure::Unreachable("too many requests of this peer are running".to_owned())),
    };
    answers.push(Numbered { sequence, content: encode_answer(done) }).await;
    drop(permit);
}

async fn perform(
    from: NodeId,
    service: &dyn Service,
    encoded: Bytes,
    interrupt: Interrupt,
) -> Result<PeerReply, PeerFailure> {
    let request: PeerRequest = decode_shared(&encoded).map_err(refused)?;
    drop(encoded);
    // Without this, a panic would leave the other node waiting.
    let handled = AssertUnwindSafe(service.handle(from, request, interrupt)).catch_unwind().await;
    handled.unwrap_or_else(|_| Err(PeerFailure::Lost("the request panicked".to_owned())))
}

fn refused(error: Error) -> PeerFailure {
    PeerFailure::Refused { error, primary: None }
}

/// Encodes a reply. A reply that cannot be encoded, or is too large, is replaced by an error.
pub(crate) fn encode_answer(answer: Result<PeerReply, PeerFailure>) -> Rope {
    let encoded = match encode_shared(&answer, USUAL_BYTES) {
        Ok(bytes) if bytes.len_bytes() <= SINGLE_BYTES_MAX => Ok(bytes),
        Ok(bytes) => {
            let message = format!(
                "a reply of {} bytes exceeds the limit for messages between nodes",
                bytes.len_bytes()
            );
            let error = Error::new(Code::BSON_OBJECT_TOO_LARGE, message);
            encode_shared(&Err::<PeerReply, _>(refused(error)), USUAL_BYTES)
        }
        Err(error) => encode_shared(&without_unencodable(answer, error), USUAL_BYTES),
    };
    // An error without details always encodes.
    encoded.unwrap_or_default()
}

/// Replaces the parts of a reply that cannot be encoded by errors. The other operations of the request keep their
/// replies.
fn without_unencodable(
    answer: Result<PeerReply, PeerFailure>,
    error: Error,
) -> Result<PeerReply, PeerFailure> {
    let Ok(PeerReply::Operations(outcomes)) = answer else { return Err(refused(error)) };
    let checked = outcomes.into_iter().map(|outcome| match base::cbor::encode(&outcome) {
        Ok(_) => outcome,
        Err(error) => Err(refused(error)),
    });
    Ok(PeerReply::Operations(checked.collect()))
}

/// The replies that wait to be sent on one stream.
pub(crate) struct Answers {
    state: Mutex<State>,
    clock: Arc<HybridClock>,
    /// Limits the bytes of `State::queue`, in units of [`ROOM_UNIT_BYTES`].
    room: Arc<Semaphore>,
    /// Notified when there is something to send, or the stream must end.
    bell: Notify,
}

struct State {
    /// Sent in the first frame.
    hello: Option<Hello>,
    queue: VecDeque<(Numbered, OwnedSemaphorePermit)>,
    closed: bool,
    /// The status with which the stream ends.
    end: Option<Status>,
}

/// A frame, the end of the stream, or neither yet.
type Taken = Option<Option<Result<Frame, Status>>>;

impl Answers {
    /// An empty queue. The first frame contains `hello`.
    pub(crate) fn new(hello: Hello, clock: Arc<HybridClock>) -> Answers {
        let state = State { hello: Some(hello), queue: VecDeque::new(), closed: false, end: None };
        Answers {
            state: Mutex::new(state),
            clock,
            room: Arc::new(Semaphore::new(PEER_ANSWER_BYTES_MAX / ROOM_UNIT_BYTES)),
            bell: Notify::new(),
        }
    }

    /// Queues a reply once there is room. Drops it if the stream has ended.
    async fn push(&self, answer: Numbered) {
        let units = u32::try_from(answer.content.len_bytes().div_ceil(ROOM_UNIT_BYTES)).unwrap_or(u32::MAX);
        let Ok(permit) = self.room.clone().acquire_many_owned(units).await else { return };
        let mut state = self.state.lock();
        if !state.closed {
            state.queue.push_back((answer, permit));
            drop(state);
            self.bell.notify_one();
        }
    }

    /// Ends the stream, with a status if this side ends it. Does nothing if it has already ended.
    fn close(&self, end: Option<Status>) {
        {
            let mut state = self.state.lock();
            if state.closed {
                return;
            }
            state.closed = true;
            state.end = end;
            state.queue.clear();
        }
        self.room.close();
        self.bell.notify_one();
    }

    fn take(&self) -> Taken {
        let mut state = self.state.lock();
        if state.closed {
            return Some(state.end.take().map(Err));
        }
        if let Some(hello) = state.hello.take() {
            return Some(Some(Ok(first_frame(&self.clock, hello))));
        }
        let (mut answers, mut taken) = (Vec::new(), 0);
        while taken < PEER_FRAME_BYTES
            && let Some((answer, _)) = state.queue.pop_front()
        {
            taken += answer.content.len_bytes();
            answers.push(answer);
        }
        (!answers.is_empty()).then(|| Some(Ok(Frame { answers, ..self.frame() })))
    }

    fn frame(&self) -> Frame {
        Frame { clock: tell(&self.clock), ..Frame::default() }
    }

    /// The frames to send. Only one stream may be created from this queue.
    pub(crate) fn frames(self: Arc<Answers>) -> impl Stream<Item = Result<Frame, Status>> + Send + 'static {
        futures::stream::unfold((self, Batching::of_frames()), |(answers, mut batching)| async move {
            loop {
                if let Some(next) = answers.take() {
                    break next.map(|frame| (frame, (answers, batching)));
                }
                answers.bell.notified().await;
                batching.gather(|| answers.state.lock().queue.len()).await;
            }
        })
    }
}
