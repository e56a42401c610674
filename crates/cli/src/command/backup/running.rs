//! Shows on standard error how far a command is: in a line that changes on a terminal, and otherwise in a line now and then.

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use backup::{Progress, Step};
use futures::future::LocalBoxFuture;

use super::report::size;
use crate::command::status::duration;
use crate::output;

const REDRAW_INTERVAL: Duration = Duration::from_millis(200);
const LINE_INTERVAL: Duration = Duration::from_secs(5);

/// Awaits a command, and shows its progress and its messages.
pub(super) async fn shown<T>(progress: &Progress, mut work: LocalBoxFuture<'_, T>) -> T {
    let (bar, is_terminal) = (output::progress(None, "{wide_msg}"), std::io::stderr().is_terminal());
    let (mut begun, mut printed) = (("", Instant::now()), Instant::now());
    loop {
        let done = tokio::time::timeout(REDRAW_INTERVAL, &mut work).await;
        progress.take_messages().into_iter().for_each(|message| bar.suspend(|| output::warn(message)));
        if let Ok(done) = done {
            bar.finish_and_clear();
            return done;
        }
        let step = progress.step();
        if step.name != begun.0 {
            begun = (step.name, Instant::now());
        }
        let line = describe(step, begun.1.elapsed());
        if is_terminal {
            bar.set_message(line.unwrap_or_default());
        } else if let Some(line) = line.filter(|_| printed.elapsed() >= LINE_INTERVAL) {
            output::warn(line);
            printed = Instant::now();
        }
    }
}

fn describe(Step { name, unit, done, total, bytes }: Step, taken: Duration) -> Option<String> {
    let (total, seconds) = (total.max(done), taken.as_secs_f64().max(1.0));
    let mut line = format!("{name}: {} of {} {unit}", output::grouped(done), output::grouped(total));
    if bytes > 0 {
        line += &format!(", {}/s", size((bytes as f64 / seconds) as u64));
    }
    if (1..total).contains(&done) {
        line +=
            &format!(", {} left", duration((seconds * (total - done) as f64 / done as f64).ceil() as i64));
    }
    (!name.is_empty()).then_some(line)
}
