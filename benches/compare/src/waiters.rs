//! Waiters in processes of their own. Each process is this program with other arguments.

use std::io::{BufRead as _, BufReader, BufWriter, Write as _};
use std::process::{self, Child, Command, Stdio};
use std::time::Duration;
use std::{env, fmt, future, io, thread};

use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::client::{Client, Target, Workload};
use crate::contestants;
use crate::measure::{ChildrenCpu, now};
use crate::rotation::{Environment, runtime};

/// The first argument of a process of waiters.
pub(crate) const COMMAND: &str = "waiters";

/// In a crowd with readers, the number of the writer.
pub(crate) const WRITER: usize = 0;

const KEY: &str = "compare:contended";

/// What a process writes when it is connected.
const READY: &str = "ready";

/// What a process writes after its last grant.
const DONE: &str = "done";

/// How long a waiter with [`Habit::Working`] holds the lock.
const WORK: Duration = Duration::from_millis(5);

/// What waiters do with the lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Habit {
    /// They release it at once, and ask for it again.
    Greedy,
    /// All except [`WRITER`] are readers.
    Reading,
    /// They hold it for [`WORK`]. Then they pause at random, on average for as long as one turn of
    /// all of them takes. So together they want the lock nearly all of the time.
    Working,
    /// They hold it for four times [`WORK`], and ask for it again at once.
    Holding,
}

impl Habit {
    /// How long an exclusive holder works.
    pub(crate) fn work(self) -> Option<Duration> {
        match self {
            Self::Greedy | Self::Reading => None,
            Self::Working => Some(WORK),
            Self::Holding => Some(WORK * 4),
        }
    }
}

/// Waiters that take one lock again and again.
#[derive(Clone, Copy)]
pub(crate) struct Crowd {
    pub(crate) waiters: usize,
    /// The waiters are spread over so many processes. Each process has one client.
    pub(crate) processes: usize,
    pub(crate) habit: Habit,
    pub(crate) duration: Duration,
}

/// One grant. The times are those of [`now`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Grant {
    pub(crate) waiter: usize,
    pub(crate) requested: Duration,
    pub(crate) granted: Duration,
    /// When the waiter began to release the lock.
    pub(crate) done: Duration,
}

pub(crate) struct Grants {
    /// In the order in which they were given. The last one of each waiter came after `end`.
    pub(crate) all: Vec<Grant>,
    pub(crate) end: Duration,
    /// The number of commands that the clients sent for each grant, on a single Redis.
    pub(crate) commands: Option<f64>,
    /// The CPU time of the server from the warm-up until `end`, if its process is known.
    pub(crate) server_cpu: Option<Duration>,
    pub(crate) permits: u32,
}

impl Crowd {
    /// Lets the crowd compete with the client `C` on the server at `url`, or on several.
    pub(crate) fn compete<C: Client>(self, environment: &Environment, url: &str) -> Grants {
        self.compete_with_first::<C>(environment, url, url, None)
    }

    /// The same, but the first process has another way to the server.
    pub(crate) fn compete_with_first<C: Client>(
        self,
        environment: &Environment,
        url: &str,
        first_url: &str,
        server_process: Option<u32>,
    ) -> Grants {
        let processes = self.processes.min(self.waiters);
        let mut children: Vec<Child> = (0..processes)
            .map(|first| {
                self.start::<C>(if first == 0 { first_url } else { url }, first, processes)
            })
            .collect();
        let mut outputs: Vec<_> = children
            .iter_mut()
            .map(|child| BufReader::new(child.stdout.take().expect("a pipe")))
            .collect();
        for output in &mut outputs {
            let mut line = String::new();
            output.read_line(&mut line).expect("text");
            assert_eq!(line.trim(), READY, "a process of waiters failed");
        }
        let is_counted = url.starts_with("redis:") && !url.contains(' ');
        let before = environment.commands(C::SENDS);
        // These waiters have few turns each. In their first ones, which do not count, they open the
        // connections and prepare the statements that only waiting needs.
        let warm_up = match self.habit {
            Habit::Working => self.duration,
            Habit::Greedy | Habit::Reading | Habit::Holding => Duration::ZERO,
        };
        let start = now() + warm_up;
        let end = start + self.duration;
        for child in &mut children {
            let input = child.stdin.as_mut().expect("a pipe");
            writeln!(input, "{}", end.as_nanos()).expect("the process reads it");
        }
        let server_cpu = server_process.map(|process| {
            thread::sleep(start.saturating_sub(now()));
            let cpu = ChildrenCpu::read(process);
            thread::sleep(end.saturating_sub(now()));
            cpu.elapsed()
        });
        let lines = outputs.into_iter().flat_map(|output| {
            let lines = output.lines().map(|line| line.expect("text"));
            lines.take_while(|line| line != DONE)
        });
        let mut all: Vec<Grant> = lines.map(|line| Grant::parse(&line)).collect();
        for child in &mut children {
            // `wait` closes the input of the process, which ends it.
            let status = child.wait().expect("a child of this process");
            assert!(status.success(), "a process of waiters failed: {status}");
        }
        let commands = (environment.commands(C::SENDS) - before) as f64 / all.len() as f64;
        all.sort_by_key(|grant| grant.granted);
        if self.habit != Habit::Reading && C::PERMITS == 1 {
            let overlap = all.windows(2).find(|pair| pair[0].overlaps(&pair[1]));
            assert_eq!(overlap, None, "{} had two holders", C::name());
        }
        all.retain(|grant| grant.granted >= start);
        Grants {
            all,
            end,
            commands: is_counted.then_some(commands),
            server_cpu,
            permits: C::PERMITS,
        }
    }

    /// Starts the process with the waiters `first`, `first + step` and so on.
    fn start<C: Client>(self, url: &str, first: usize, step: usize) -> Child {
        let program = env::current_exe().expect("this program has a name");
        Command::new(program)
            .arg(COMMAND)
            .arg(C::name())
            .arg(url)
            .arg(format!("{:?}", self.habit))
            .args([first, step, self.waiters].map(|number| number.to_string()))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("a process can be started")
    }
}

impl Grant {
    /// Whether both waiters held the lock at the same time.
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        self.granted < other.done && other.granted < self.done
    }

    /// Reads the text that `Display` wrote in another process.
    fn parse(line: &str) -> Self {
        let mut numbers = line
            .split(' ')
            .map(|number| number.parse::<u64>().expect("a number"));
        let mut next = || numbers.next().expect("four numbers");
        Self {
            waiter: next() as usize,
            requested: Duration::from_nanos(next()),
            granted: Duration::from_nanos(next()),
            done: Duration::from_nanos(next()),
        }
    }
}

/// The longest time between a request and its grant, in milliseconds.
pub(crate) fn longest_wait(grants: &[Grant]) -> f64 {
    let waits = grants.iter().map(|grant| grant.granted - grant.requested);
    waits.max().unwrap_or_default().as_secs_f64() * 1e3
}

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (requested, granted) = (self.requested.as_nanos(), self.granted.as_nanos());
        write!(
            f,
            "{} {requested} {granted} {}",
            self.waiter,
            self.done.as_nanos()
        )
    }
}

/// The waiters of one process.
struct Part {
    contestant: String,
    target: Target,
    habit: Habit,
    /// The number of waiters in all processes.
    crowd: usize,
    waiters: Vec<usize>,
}

/// Runs a process of waiters, with the arguments from [`Crowd::start`] behind [`COMMAND`].
pub(crate) fn run(arguments: &[String]) {
    let [contestant, url, habit, first, step, waiters] = arguments else {
        panic!("the program itself starts the processes of waiters");
    };
    let number = |text: &String| text.parse::<usize>().expect("a number");
    let mut habits = [
        Habit::Greedy,
        Habit::Reading,
        Habit::Working,
        Habit::Holding,
    ]
    .into_iter();
    let mut part = Part {
        contestant: contestant.clone(),
        target: Target::new(url.clone()),
        habit: habits
            .find(|it| format!("{it:?}") == *habit)
            .expect("a habit"),
        crowd: number(waiters),
        waiters: (number(first)..number(waiters))
            .step_by(number(step))
            .collect(),
    };
    #[cfg(feature = "etcd")]
    if url.starts_with("etcd:") {
        return contestants::etcd::contended(&mut part);
    }
    #[cfg(feature = "mysql")]
    if url.starts_with("mysql:") {
        return contestants::mysql::contended(&mut part);
    }
    if part.habit == Habit::Reading {
        contestants::shared(&mut part);
    } else if part.target.urls().len() > 1 {
        contestants::contended_on_quorum(&mut part);
    } else if url.starts_with("postgres:") {
        contestants::contended_on_postgres(&mut part);
        part.add::<contestants::ours::OnSqlx>();
        part.add::<contestants::ours::PostgresSemaphore>();
    } else {
        contestants::contended(&mut part);
        part.add::<contestants::ours::Lingering>();
    }
}

impl Workload for Part {
    fn add<C: Client>(&mut self) {
        if C::name() == self.contestant {
            runtime(2).block_on(self.compete::<C>());
        }
    }
}

impl Part {
    async fn compete<C: Client>(&self) {
        // Some contestants connect only when they take their first lock, and then sometimes wait
        // forever.
        let connect = async || {
            let client = C::connect(&self.target).await;
            let held = client.take(&format!("compare:{}", process::id())).await;
            client.give_back(held).await;
            client
        };
        let client = loop {
            if let Ok(client) = timeout(Duration::from_secs(10), connect()).await {
                break client;
            }
        };
        let end = wait_for_start();
        let mut running = JoinSet::new();
        for waiter in &self.waiters {
            running.spawn(take_until(
                end,
                client.clone(),
                *waiter,
                self.habit,
                self.crowd,
            ));
        }
        report(&running.join_all().await.concat());
        // The exit of a process and of its sessions would delay the last waiters. So the first
        // process ends this one when all are done.
        future::pending().await
    }
}

fn report(grants: &[Grant]) {
    let mut output = BufWriter::new(io::stdout());
    for grant in grants {
        writeln!(output, "{grant}").expect("the first process reads it");
    }
    writeln!(output, "{DONE}").expect("the first process reads it");
}

/// Tells the first process that this one is ready. Returns the end of the competition.
fn wait_for_start() -> Duration {
    println!("{READY}");
    let mut end = String::new();
    io::stdin().read_line(&mut end).expect("text");
    thread::spawn(exit_with_first_process);
    Duration::from_nanos(end.trim().parse().expect("a time"))
}

/// Exits when the first process closes the input: when all waiters are done, or when it fails.
fn exit_with_first_process() {
    // That process writes nothing more.
    let _ = io::stdin().read_line(&mut String::new());
    process::exit(0);
}

async fn take_until<C: Client>(
    end: Duration,
    client: C,
    waiter: usize,
    habit: Habit,
    crowd: usize,
) -> Vec<Grant> {
    let is_writer = habit == Habit::Reading && waiter == WRITER;
    let is_reader = habit == Habit::Reading && !is_writer;
    let mut grants = Vec::new();
    loop {
        if habit == Habit::Working {
            let pause = WORK.mul_f64(2.0 * crowd as f64 * fastrand::f64());
            sleep(pause.min(end.saturating_sub(now()))).await;
        }
        let requested = now();
        if requested >= end {
            return grants;
        }
        let held = if is_reader {
            client.take_shared(KEY).await
        } else {
            client.take(KEY).await
        };
        let (granted, pause) = (now(), Duration::from_micros(fastrand::u64(..5000)));
        if is_reader {
            // The holds of readers overlap, so the lock is hardly ever free by itself.
            sleep(pause).await;
        } else if let Some(work) = habit.work() {
            // tokio's timer would add a millisecond.
            tokio::task::block_in_place(|| thread::sleep(work));
        }
        grants.push(Grant {
            waiter,
            requested,
            granted,
            done: now(),
        });
        client.give_back(held).await;
        if is_writer {
            sleep(pause).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grant_reaches_the_first_process_unchanged() {
        let grant = Grant {
            waiter: 63,
            requested: Duration::new(86_400, 1),
            granted: Duration::new(86_400, 999_999_999),
            done: Duration::new(86_401, 2),
        };
        assert_eq!(Grant::parse(&grant.to_string()), grant);
    }

    #[test]
    fn grants_overlap_only_while_both_are_held() {
        let held = |from, to| Grant {
            waiter: 0,
            requested: Duration::ZERO,
            granted: Duration::from_millis(from),
            done: Duration::from_millis(to),
        };
        assert!(held(0, 5).overlaps(&held(4, 9)));
        assert!(held(2, 3).overlaps(&held(0, 5)));
        assert!(!held(0, 5).overlaps(&held(5, 9)));
        assert!(!held(6, 9).overlaps(&held(0, 5)));
    }
}
