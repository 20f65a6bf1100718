//! The texts that follow the lists of arguments in `--help` and in the manual pages.

pub(crate) const EXAMPLES: &str = "\
Examples:
  Run one backup at a time on this machine, without a server:
    fencelock run --local --key backup -- ./backup.sh

  For several machines, name a server:
    export LOCK_URL=redis://127.0.0.1:6379

  Deploy one at a time, and wait up to 10 minutes for the lock:
    fencelock run --key deploy --wait 10m -- make deploy

  Run at most 5 exports at the same time, on all machines together:
    fencelock run --key export --at-most 5 -- ./export.sh

  Start a nightly job on many machines, but run it once:
    fencelock run --key nightly --once-per day --wait 1h --busy-code 0 -- ./backup.sh /srv

  See whether that job is running, is done or has failed, and where:
    fencelock jobs --key nightly

  Keep a service running on one of several machines, whichever of them fails:
    fencelock lead --key scheduler -- ./scheduler

  List locks, show one, or follow it:
    fencelock list --prefix shop:
    fencelock status --key deploy
    fencelock watch --key deploy

  Find a stuck lock, see its holders and waiters, and take it from the holder with that token:
    fencelock list --table
    fencelock status --all --key deploy
    fencelock release --force --key deploy --if-token 1798000000667999

  Find out why locks do not work:
    fencelock check

`fencelock run --help` explains what happens if the lock is lost, and lists the exit codes.";

pub(crate) const URLS: &str = "\
URLs, for --url and LOCK_URL:
  A Redis or Valkey server:
    redis://[user:password@]host[:port][/db]
    rediss://..                                   with TLS
    redis+unix:///path[?db=..&user=..&pass=..]    over a Unix socket

  A cluster, by some of its nodes, and the server that sentinels call NAME:
    redis-cluster://[user:password@]host[:port],host[:port]
    redis-sentinel://[user:password@]host[:port],host[:port][/db]?sentinelServiceName=NAME
  A password of the sentinels themselves is another parameter: &sentinelPassword=.. Unknown
  parameters have no effect, and cause a warning.

  `rediss-cluster` and `rediss-sentinel` use TLS, and `valkey` can replace `redis`. A build with the
  feature `fred` also accepts fred+redis:// and so on, and then connects with the client library
  fred.

  PostgreSQL, after `fencelock init`. The URLs of psql, sqlx and JDBC work, and so do PGPASSWORD,
  PGSSLMODE and ~/.pgpass. With sslmode=require, the server's certificate is checked:
    postgres://[user[:password]@]host[:port][/database][?schema=..&sslmode=require&sslrootcert=FILE]
    host=.. port=.. dbname=.. user=..

  Leases in Kubernetes, with KUBECONFIG, ~/.kube/config or the pod's service account:
    kubernetes://[namespace][?context=..]

  A folder in a bucket, with credentials from the variables AWS_*, GOOGLE_* or AZURE_*:
    s3://bucket/folder[?endpoint=..&region=..]
    gs://bucket/folder
    az://container/folder[?account=..]

  MySQL or MariaDB, after `fencelock init`:
    mysql://user[:password]@host[:port]/database[?ssl-mode=required]

  MongoDB, after `fencelock init`, in a build with the feature mongodb:
    mongodb://[user:password@]host[:port],host[:port]/database[?tls=true]
    mongodb+srv://[user:password@]host/database

  etcd, by some of its members. An etcd leader change restarts the period of --every:
    etcd://[user:password@]host[:port],host[:port][/folder/]
    etcds://..[?cacert=FILE&cert=FILE&key=FILE]   with TLS

  Files in a directory, for the processes of this machine only:
    file:///directory
  With --local, they are in .local/state/fencelock, in the home directory of the password database.
  No variable changes that, so cron and a shell agree. Root and each other user have different
  locks. Several users share a directory of their group with file:///directory.

  If the scheme is unknown, the error lists the schemes of all stores in this build.

  Give --url three or five times for a quorum (Redlock) of independent servers, which works while a
  majority answers. They can be of different kinds. In LOCK_URL, put spaces between the URLs.

  In a password, write %2F for /, %3F for ?, %23 for #, %40 for @ and %25 for %.

  Other users of this machine can read arguments. Set a URL with a password as LOCK_URL instead.

Servers with limits:
  --without-server-clock does not use the server's clock. All programs with the same locks must do
  this, or none. Fencing tokens then begin at 1 again if the server loses its data, and --shared and
  --at-most are not supported.

  --without-wakeups neither sends nor expects messages when a lock is free. Waiting commands then
  poll, without FIFO order. They also do behind a pooler of PostgreSQL, unless --wakeup-url names
  the server itself.";

/// The end of `run --help`, before [`RUN_VARIABLES_AND_CODES`].
pub(crate) const RUN_SUMMARY: &str = "\
How it works:
  fencelock takes the lock, starts the command, renews the lock while the command runs, and then
  releases it. If the lock is lost, the command gets SIGTERM, and SIGKILL before the lock's
  deadline. With the default ttl, the command has about 10 seconds to exit: see --grace.

Scheduled jobs:
  For a job that cron starts on several machines, use --once-per, which follows the calendar. Use
  --every for a minimum time between two runs.

The manual page has the details of each option, and explains signals, daemons, the order of waiters
and quorums. To read it: fencelock man DIRECTORY && man DIRECTORY/fencelock-run.1";

/// The manual page of `run` has this text in place of [`RUN_SUMMARY`].
pub(crate) const RUN_DETAILS: &str = "\
How it works:
  fencelock takes the lock, starts the command in a new process group, and renews the lock ten times
  per ttl, or three times in a bucket. When the command exits, the processes that it has left get
  one --grace to finish. Then fencelock ends the rest with a warning, releases the lock, and exits
  with the command's exit code.

If the lock is lost:
  The store may be down for too long, or another client may delete or take the lock. All processes
  of the command then get SIGTERM. Those that still run get SIGKILL before the lock's deadline,
  or within a second if another client has the lock already. With the default ttl of 30s, the
  command has about 10 seconds to exit after SIGTERM: see --grace.

  A second process enforces this even if fencelock itself is stopped or killed. If both are killed
  at the same time, only the command itself gets SIGTERM, and only on Linux. If only
  fencelock is killed, the second process releases the lock when the command is gone, unless the
  command may have used up a period of --once-per or --every.

  fencelock does not end daemons (setsid), which may outlive the lock. Unless it runs as root, it
  cannot end processes of another user, as with sudo: it then reports a loss at once, and waits for
  them. Only on Linux does it find steps under `su -c` or `runuser -c`, and steps with a process
  group of their own: elsewhere, write `timeout --foreground`. If fencelock is killed, a step that
  is less than two seconds old can escape if it runs under su or has cleared its environment.

Waiting for the lock:
  Commands get the lock in FIFO order. So a command with --shared also waits while an earlier
  command without it is waiting. The first command that finds the lock free gets it on a quorum, on
  MongoDB, on Kubernetes, in a bucket, on Redis without the queue's permissions, on PostgreSQL
  before its table is migrated or behind a pooler without --wakeup-url, and right after an outage.

  Inside a command that has the same lock, fencelock makes a single attempt, because it could wait
  for the command around it.

Scheduled jobs:
  With --once-per, a start belongs to the period that this machine's clock shows. A week begins on
  Monday, 15m at the full hour, and 6h at midnight. Use the time zone of the schedule, and the same
  --prefix everywhere. Schedule a job a little after the start of its period, as with `5 0 * * *`:
  an early start finds the period before it done, and a late one would use up the next. Most
  crons ignore a TZ in the crontab for their schedule, although fencelock reads it.

  If the period is done, fencelock exits at once. Otherwise it waits for the lock, in case the job
  fails on another machine. If a job of another period or another client still has the lock then,
  fencelock says so, even with --busy-code 0. `fencelock jobs` shows how the last runs have ended.

  The exit code 0 uses up the period, but not after SIGTERM, SIGINT, SIGQUIT or SIGHUP, except with
  --signal-command-only. Once a job has read from the terminal, only the job sees Ctrl-C, so its
  exit code alone decides. A job that has succeeded runs again only if its machine or the store
  failed before that was recorded, or if the store has lost its data. If the store cannot record a
  success, as on a full disk, fencelock says so and exits with the job's code. To repeat a job that
  is done, leave out --once-per.

  With --max-starts, the store counts each start before the command runs. A run that fails after
  fencelock got one of those four signals gives its start back, unless SIGKILL has ended it. At the
  limit, fencelock exits with 80, whatever --busy-code is. To run the job again in that period,
  leave out --max-starts.

Quorum (Redlock):
  With three or five URLs, a command has the lock while a majority of the servers grants it. So one
  of three may be down. The servers must not replicate each other, and all commands must name them
  in the same order. There is no FENCELOCK_TOKEN, and --shared and --at-most are not supported. A
  fencelock inside the command does not notice that it waits for the command itself.

Signals and input:
  SIGINT, SIGTERM, SIGHUP, SIGQUIT, SIGUSR1, SIGUSR2 and SIGWINCH are forwarded to the command's
  group, or with --signal-command-only to the command. On Linux, signals that were ignored when
  fencelock started, as with nohup, stay ignored, except for SIGTTIN in a terminal. SIGWINCH does
  not end the wait for the lock, because a terminal also sends it when its size changes.

  The command reads the standard input of fencelock. In a terminal it can ask questions, and Ctrl-C
  and Ctrl-Z work as without fencelock. A suspended command loses its lock, and is ended, unless it
  is continued in time.";

pub(crate) const RUN_VARIABLES_AND_CODES: &str = "\
Environment of the command, in addition to that of fencelock, which includes LOCK_URL:
  FENCELOCK_KEY       the key, prefix included
  FENCELOCK_PREFIX    the part of the key that is the prefix
  FENCELOCK_TOKEN     the fencing token. Send it with every write, and let the resource refuse
                      smaller numbers. Not set if the store has no fencing tokens
  FENCELOCK_DEADLINE  the lock's deadline when the command started, in milliseconds since
                      1970-01-01 UTC. Each renewal moves the deadline
  FENCELOCK_PERIOD    the period of --once-per, such as 2027-03-28
  FENCELOCK_TOKENS    the tokens of this lock and of the locks around it, each with a hash. With
                      them, a fencelock inside the command notices that it would wait for the
                      command itself
  FENCELOCK_JOB_<pid> on Linux: marks the processes of the command with this PID

  With several --key, FENCELOCK_KEY and FENCELOCK_TOKEN have a line for each, in the same order.

Exit codes:
  The command's own exit code, or 128 + N if signal N ended it. Otherwise:
   64  the arguments are invalid
   69  the store is down, refused the request, or did not answer
   71  the operating system reported an error
   75  another client holds the lock (--busy-code changes this code), the period is done
       (--done-code), or fencelock already runs under the lock and would wait for itself
   79  the lock was lost while the command ran, and the command was ended
   80  the job has reached the limit of --max-starts, and its period is not done
  126  the command cannot be executed
  127  the command was not found";

pub(crate) const LEAD: &str = "\
How it works:
  Start the same command on several machines. It runs on one of them, the leader. The others wait,
  and one of them takes over when the leader fails. If a leader loses its lock, its command is
  ended as with `fencelock run`, and starts again when this machine leads again. After SIGINT,
  SIGTERM or SIGQUIT it does not start again.

  Each change is a line on standard error: waiting, leading, lost, resigning, and that the store
  fails or works again.

  SIGHUP, SIGUSR1 and SIGUSR2 are forwarded to the leader's command, and ignored while
  waiting. So a reload on all machines ends no standby, but closing its terminal does.

  When the command exits by itself, fencelock releases the lock and exits with the same code, and
  another machine leads at once. To lead again, start fencelock again, for example by systemd.
  In its unit, set KillMode=mixed, so that the command gets SIGTERM only once, and
  SuccessExitStatus=143, which is the exit code after SIGTERM.

  FENCELOCK_TOKEN is the number of the term, which grows with each leader. A paused leader can
  write after its term has ended. So send the number with every write, and let the resource refuse
  smaller ones. With several --url, terms have no numbers.

Signals, the environment and the exit codes are those of `fencelock run`: see its manual page.";

pub(crate) const STATUS: &str = "\
`fencing token N at most` is an upper bound of the holder's token, a number that grows with each
grant: a service can reserve up to 64 at once. The token of `fencelock run` and `lead` is N.";

pub(crate) const JOBS: &str = "\
Prints a row for each job that has started or was skipped in the last 30 days, or 62 days for a
monthly job. That includes the jobs of programs that use the library. STATE to WHERE describe the
latest call:
  running               the job holds its lock. If its machine has died, until the ttl ends
  done                  the job has succeeded
  failed (exit code N)  also with a signal, a lost lock, --hold-at-most, or an error or a panic
  failed (cancelled)    the job was stopped: it has exited with 0 after a signal, or was dropped
  failed (no result)    fencelock was killed, its machine has died, or the store was not reachable
  skipped (busy lock)   the job of another period, or another client, had the lock
After a state, `no starts left` means that the job has reached the limit of --max-starts or
with_max_starts in that period. WHERE is the label of the lock, so a service should set one with
with_process_label. The last two columns have the age of the last success, and the age and the cause
of the last failure.

Without --key, the command needs the permissions of `fencelock list`, and for a Redis cluster a
redis-cluster:// URL. Jobs with --every have no history.

With --max-age, the exit code is 1 if a job has no success within that time, or if no job is found.
A job that has never run is not listed, so give a monitor its --key. For a retired job, use
--forget. It stays listed until the end of the period after its last run.";

pub(crate) const COMPLETIONS: &str = "\
Examples:
  fencelock completions bash > ~/.local/share/bash-completion/completions/fencelock
  fencelock completions fish > ~/.config/fish/completions/fencelock.fish
  fencelock completions zsh > /usr/local/share/zsh/site-functions/_fencelock";

pub(crate) const INIT: &str = "\
On PostgreSQL and MySQL, creates the table `fencelock`. An older table on PostgreSQL gets the
columns that --shared, --at-most and FIFO order need. Locks stay held meanwhile, and the command
can be repeated. The user needs the permission to create the table, or must own it. On MongoDB,
creates the collection `fencelock` and its TTL index. Other stores need nothing.";

pub(crate) const CHECK: &str = "\
Checks the connection, TLS, the user's permissions and the store's settings, such as the eviction
of keys on Redis. Then takes, renews and releases the lock `fencelock-check`. Use the --prefix of
your locks, because permissions can depend on it. Each of several servers is checked.

Each check ends as ok, warning, unknown or failed. Unless it is ok, the next line says what to do.
The exit code is 69 if a check has failed, and otherwise 0, also after a warning.";

pub(crate) const RELEASE: &str = "\
Deletes the lock's entry, whichever client owns it. Also reserves a fencing token above the holder's
and prints it. A resource that has seen this token refuses later writes of the old holder.

To end only the holder that you mean, look at it with `fencelock status --all` or `list --table`:
  --if-token N  does nothing if the lock has gone to another process since you looked. Tasks of one
                process, and the holders of a shared lock, have the same number. A store without
                fencing tokens refuses it
  --label TEXT  ends all holders with this label, and leaves the others. While others hold the lock,
                no token is reserved, so a resource still accepts the writes of the old holder
The store compares and deletes in one step. If the lock is held, but no holder matches, the exit
code is 75.

On Redis, a key can also hold your application's data, for example if --prefix is missing. A string
with a JSON object or array, or with more than 512 bytes, is only deleted with --delete-data. Values
of other types are never deleted. The exit code is 64 then.

On PostgreSQL, a transaction that has checked the lock keeps it from the next holder until it ends.
The exit code is 75 then. --end-transaction ends its session. That needs the same database user, or
a member of pg_signal_backend.

For a quorum, name all of its servers, because the holder sets a single missing entry again. A
majority must answer. There is no fencing token, so use --label.

Warning: The old holder notices the loss at its next renewal. Until then it continues to work, even
if another client takes the lock. Use this only if the holder is known to be dead or stuck.";
