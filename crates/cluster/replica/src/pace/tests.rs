//! The scheduler on a model of a machine, in simulated time.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::{Bill, CpuMeter, CpuUse, Kind, Limits, Priority, Scheduler, Task};

const STEP: Duration = Duration::from_millis(4);
const STEP_BYTES: u64 = 100_000;
const RUN: Duration = Duration::from_secs(20);

/// What is used of the cores, apart from the tasks.
#[derive(Clone, Copy)]
struct Load {
    cores: f64,
    clients: f64,
    other_processes: f64,
}

const IDLE: Load = Load { cores: 2.0, clients: 0.0, other_processes: 0.0 };
const SATURATED: Load = Load { clients: 2.0, ..IDLE };

struct Machine {
    load: Load,
    worked: Mutex<Duration>,
    sampled: Mutex<(Instant, Duration)>,
}

impl CpuMeter for Machine {
    fn sample(&self) -> CpuUse {
        let (Load { cores, clients, other_processes }, worked) = (self.load, self.thread_time());
        let (since, before) = std::mem::replace(&mut *self.sampled.lock(), (Instant::now(), worked));
        let own =
            (clients + (worked - before).div_duration_f64(since.elapsed())).min(cores - other_processes);
        CpuUse { cores, own, idle: cores - other_processes - own }
    }

    fn thread_time(&self) -> Duration {
        *self.worked.lock()
    }
}

struct Node {
    scheduler: Arc<Scheduler>,
    machine: Arc<Machine>,
}

impl Node {
    fn new(load: Load) -> Node {
        let machine = Arc::new(Machine {
            load,
            worked: Mutex::default(),
            sampled: Mutex::new((Instant::now(), Duration::ZERO)),
        });
        let scheduler = Arc::new(Scheduler::default());
        scheduler.measure_with(machine.clone());
        Node { scheduler, machine }
    }

    fn task(&self, priority: Priority) -> Task {
        let task = self.scheduler.begin(Kind::Reshard, None);
        task.set_priority(priority);
        task
    }

    /// The cores that tasks with these priorities get side by side.
    async fn cores(&self, priorities: &[Priority]) -> Vec<f64> {
        let serve = async {
            loop {
                if self.machine.load.clients > 0.0 {
                    self.scheduler.count_operation();
                }
                sleep(Duration::from_millis(10)).await;
            }
        };
        let work = async |priority: &Priority| {
            sleep(Duration::from_millis(200)).await;
            let (task, began, mut steps) = (self.task(*priority), Instant::now(), 0);
            while began.elapsed() < RUN {
                sleep(STEP).await;
                task.run(|| *self.machine.worked.lock() += STEP);
                task.pace(STEP_BYTES).await;
                steps += 1;
            }
            (STEP * steps).div_duration_f64(RUN)
        };
        tokio::select! {
            cores = join_all(priorities.iter().map(work)) => cores,
            never = serve => never,
        }
    }
}

#[track_caller]
fn assert_near(found: f64, expected: f64) {
    assert!((found / expected - 1.0).abs() < 0.1, "{found} instead of {expected}");
}

#[tokio::test(start_paused = true)]
async fn the_network_counts_in_the_share_of_a_saturated_node() {
    let node = Node::new(SATURATED);
    let (task, began, mut sent) = (node.task(Priority::Growth), Instant::now(), 0);
    while began.elapsed() < RUN {
        node.scheduler.count_work(|| 10);
        task.pace_transfer(10 * STEP_BYTES).await;
        sleep(Duration::from_millis(1)).await;
        sent += 10 * STEP_BYTES;
    }
    assert_near(super::bill::transfer_cost(sent).div_duration_f64(RUN), 0.4);
}

#[tokio::test(start_paused = true)]
async fn without_clients_only_idle_work_waits_even_on_a_busy_machine() {
    let node = Node::new(Load { other_processes: 1.9, ..IDLE });
    node.cores(&[Priority::Routine, Priority::Growth]).await;
    assert_eq!(node.scheduler.totals(Kind::Reshard).paused, Duration::ZERO);
    assert_near(node.cores(&[Priority::Idle]).await[0], 0.2);
    assert_eq!(node.scheduler.tasks(), []);
}

#[tokio::test(start_paused = true)]
async fn tasks_take_what_is_left_or_their_share() {
    for (load, expected) in [
        (Load { clients: 0.2, ..IDLE }, 1.3),
        (Load { clients: 0.2, other_processes: 0.7, ..IDLE }, 0.6),
        (Load { cores: 16.0, clients: 4.0, ..IDLE }, 3.0),
        (SATURATED, 0.4),
        (Load { other_processes: 1.0, ..SATURATED }, 0.2),
        (Load { cores: 0.16, ..SATURATED }, 0.032),
    ] {
        assert_near(Node::new(load).cores(&[Priority::Growth; 3]).await.iter().sum(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_task_pays_for_the_work_of_owner_loops_and_not_for_their_queues() {
    let node = Node::new(Load { cores: 0.5, ..SATURATED });
    let (task, began, mut steps) = (node.task(Priority::Routine), Instant::now(), 0);
    while began.elapsed() < RUN {
        node.scheduler.count_work(|| 100);
        let command = async {
            sleep(5 * STEP).await;
            Bill::current().expect("it works for a task").add(STEP);
        };
        task.wait_for(command).await;
        task.pace(0).await;
        steps += 1;
    }
    assert_near((STEP * steps).div_duration_f64(RUN), 0.1);
}

#[tokio::test(start_paused = true)]
async fn the_share_can_be_changed() {
    let node = Node::new(SATURATED);
    for (share_percent, expected) in [(5, 0.1), (40, 0.8), (100, 1.0)] {
        node.scheduler.set_limits(Limits { share_percent, ..Limits::default() });
        assert_near(node.cores(&[Priority::Routine]).await[0], expected);
    }
}

#[tokio::test(start_paused = true)]
async fn urgent_work_never_waits_and_leaves_a_quarter_of_the_share() {
    let priorities = [Priority::Compaction, Priority::Urgent, Priority::Urgent, Priority::Urgent];
    let cores = Node::new(SATURATED).cores(&priorities).await;
    assert_near(cores[0], 0.1);
    assert_near(cores[1..].iter().sum(), 3.0);
}

#[tokio::test(start_paused = true)]
async fn higher_priorities_get_more_and_none_starves() {
    let priorities = [Priority::Routine, Priority::Growth, Priority::Compaction, Priority::Repair];
    // Weights apply to priorities that are waiting. With three tasks, one of each always is.
    let of_tasks = Node::new(SATURATED).cores(priorities.map(|priority| [priority; 3]).as_flattened()).await;
    let cores = Vec::from_iter(of_tasks.chunks(3).map(|tasks| tasks.iter().sum::<f64>()));
    assert!(cores[0] > 0.005 && cores.is_sorted_by(|lower, higher| lower * 2.0 < *higher), "{cores:?}");
    assert_near(cores.iter().sum(), 0.4);
    assert_near(Node::new(SATURATED).cores(&[Priority::Idle]).await[0], 0.04);
}

#[tokio::test(start_paused = true)]
async fn the_ceiling_holds_without_clients_until_it_is_lifted() {
    let node = Node::new(IDLE);
    node.scheduler.set_limits(Limits { bytes_per_s_max: Some(1_000_000), ..Limits::default() });
    sleep(RUN).await;
    node.cores(&[Priority::Repair, Priority::Growth]).await;
    assert_near(node.scheduler.totals(Kind::Reshard).bytes as f64, 20e6);
    let task = node.task(Priority::Growth);
    let mut pause = std::pin::pin!(task.pace(1 << 40));
    assert!(timeout(RUN, &mut pause).await.is_err());
    assert!(timeout(STEP, node.scheduler.begin(Kind::Compaction, None).pace(1 << 30)).await.is_ok());
    node.scheduler.set_limits(Limits::default());
    assert!(timeout(Duration::from_secs(1), pause).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn stalled_clients_are_not_gone_and_a_task_is_no_client() {
    let node = Node::new(IDLE);
    let operate = || (0..1_000).for_each(|_| node.scheduler.count_operation());
    let has_clients_after = async |ms: u64| {
        sleep(Duration::from_millis(ms)).await;
        node.scheduler.has_clients()
    };
    node.task(Priority::Routine).wait_for(async { operate() }).await;
    assert!(!has_clients_after(100).await);
    operate();
    assert!(
        has_clients_after(100).await && has_clients_after(1_000).await && !has_clients_after(1_000).await
    );
    for (entry_bytes, are_clients) in [(100_000, false), (1_000, true)] {
        (0..100).for_each(|_| node.scheduler.count_entry(entry_bytes));
        assert_eq!(has_clients_after(100).await, are_clients);
    }
    assert!(!has_clients_after(3_000).await);
    node.scheduler.count_work(|| 250);
    assert!(has_clients_after(1_000).await, "one heavy operation is enough");
    // After an idle night, the operations may be those of the morning or of the evening before.
    operate();
    assert!(has_clients_after(8 * 3_600_000).await && !has_clients_after(100).await);
}

#[tokio::test(start_paused = true)]
async fn the_time_left_follows_the_recent_rate() {
    let node = Node::new(IDLE);
    let (task, mut done) = (node.task(Priority::Growth), 5_000);
    task.set_progress(done, 10_000);
    assert_eq!(node.scheduler.tasks()[0].time_left, None);
    for (per_s, part, seconds_left) in [(100, 0.7, 30), (10, 0.72, 280)] {
        for _ in 0..20 {
            sleep(Duration::from_secs(1)).await;
            done += per_s;
            task.set_progress(done, 10_000);
            task.pace(per_s * 8).await;
        }
        let status = node.scheduler.tasks().remove(0);
        assert_eq!((status.done, status.bytes_per_s), (Some(part), Some(per_s * 8)));
        assert_eq!(status.time_left, Some(Duration::from_secs(seconds_left)));
    }
}
