//! The texts that follow the lists of arguments in `--help` and in the manual pages.

pub(crate) const EXAMPLES: &str = "\
Examples:
  Run one backup at a time on this machine, without a server:
    fencelock run --local --key backup -- ./backup.sh

  For several machines, name a server:
    export LOCK_URL=redis://127.0.0.1:6379

  Deploy one at a time, and wait up to 10 minutes for the lock:
    fencelock run --key deploy --wait 10m -- make deploy

  Run at most 5 exports concurrently, across all machines:
    fencelock run --key export --permits 5 -- ./export.sh

  Start a nightly job on many machines, but run it once:
    fencelock run --key nightly --once-per day --done-code 0 -- ./backup.sh /srv

  See whether that job is running, is done or has failed, and where:
    fencelock jobs --key nightly

  Keep a service running on one of several machines, with automatic failover:
    fencelock lead --key scheduler -- ./scheduler

  List locks, show one, or follow it:
    fencelock list --prefix shop:
    fencelock status --key deploy
    fencelock watch --key deploy

  Find a stuck lock, see its holders and waiters, and revoke it if it still has that token:
    fencelock list --table
    fencelock status --all --key deploy
    fencelock revoke --key deploy --if-token 1798000000667999

  Find out why locks do not work:
    fencelock check

`fencelock run --help` explains what happens if the lock is lost, and lists the exit codes.";

pub(crate) const USAGE_NOTES: &str = "\
Durations:
  A TIME is a number of seconds, such as 90, or has units, such as 1h30m or 7days. `--wait forever`
  waits without a limit.

Messages:
  Warnings, for example about an unencrypted password, go to standard error. Cron mails any
  output, so warnings about latency appear only with --verbose. With --busy-code 0, all warnings
  about the store need --verbose. Warnings about the job itself, such as a period that may be
  skipped, always appear. If it may wait for longer than a minute, fencelock also logs when the
  store fails and when it recovers.";

pub(crate) const URLS: &str = "\
URLs, for --url and LOCK_URL:
  A Redis or Valkey server:
    redis://[user:password@]host[:port][/db]
    rediss://..[?cacert=FILE&cert=FILE&key=FILE]  with TLS
    redis+unix:///path[?db=..&user=..&pass=..]    over a Unix socket

  A cluster (list some of its nodes), or the primary that Sentinel knows as NAME:
    redis-cluster://[user:password@]host[:port],host[:port]
    redis-sentinel://[user:password@]host[:port],host[:port][/db]?sentinelServiceName=NAME
  If the sentinels have their own password, add &sentinelPassword=.. An unknown parameter is an
  error. The timeouts and pool sizes of other Redis clients are accepted, and have no effect.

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

  etcd (list some of its members):
    etcd://[user:password@]host[:port],host[:port][/folder/]
    etcds://..[?cacert=FILE&cert=FILE&key=FILE]   with TLS

  Files in a directory, for the processes of this machine only:
    file:///directory
  --local uses .local/state/fencelock in the home directory from the password database. No
  environment variable changes that, so cron and a shell use the same locks. Each user, including
  root, has separate locks, and `status` and `list` print the directory on standard error. To share
  locks between users, pass file:///directory with a directory that belongs to their group.

  A missing URL is an error and never means --local, because each machine would then run the job.

  If the scheme is unknown, the error lists the schemes of all stores in this build.

  Give --url three or five times for a quorum (Redlock) of independent servers, which works while a
  majority responds. The servers can be of different kinds. In LOCK_URL, separate the URLs with
  spaces.

  In a password, write %2F for /, %3F for ?, %23 for #, %40 for @ and %25 for %.

  Other users of this machine can read arguments, so pass a URL with a password in LOCK_URL.

Prefixes:
  A lock's whole key is its prefix followed by its name. All commands but run and lead read the
  prefix from LOCK_PREFIX, unless they have --prefix. If the variable ends with a separator such as
  `:`, a --key that begins with it is the whole key.

Restricted servers:
  --without-server-clock does not use the server's clock. Programs that share locks must all use
  this option, or none of them. Fencing tokens then restart at 1 if the server loses its data, and
  --shared and --permits are not supported.

  --without-wakeups neither sends nor expects a notification when a lock is released. Waiting
  commands then poll, without FIFO order. They also poll behind a PostgreSQL pooler, unless
  --wakeup-url points directly to the server.";

/// The end of `run --help`, before [`RUN_VARIABLES_AND_CODES`].
pub(crate) const RUN_SUMMARY: &str = "\
How it works:
  fencelock acquires the lock, starts the command, renews the lock while the command runs, and then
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
  fencelock acquires the lock, starts the command in a new process group, and renews the lock ten
  times per ttl, or three times on an object store. When the command and its background processes
  have ended, fencelock releases the lock, and exits with the command's exit code.

  A remote step, as with `ssh` or `docker exec`, goes on after a loss. So run fencelock where the
  work runs.

Background processes:
  After the exit code 0, fencelock holds the lock until processes such as `>(gzip)` or `export &`
  have ended, and only then records a success. If that takes longer than --grace, it says which
  processes it waits for. It does not see their exit codes.

  The wait ends at the limit of --hold-at-most, or without that option after 10 minutes, or after 20
  ttls if that is sooner. fencelock then terminates the processes, names them, and exits with 79.
  With --once-per or --every, that run uses up the period, because a repeated run would be cut off
  too. `fencelock jobs` shows a failure.

  SIGTERM, SIGINT, SIGQUIT and a lost lock also end the wait, and the job can then run again. With
  --signal-command-only, the processes first get --grace, counted from the command's exit. The wait
  ignores SIGUSR1 and SIGUSR2, and SIGHUP unless the terminal is gone.

  If the command fails, its background processes get --grace to finish, and are then terminated.

If the lock is lost:
  The store may be down for too long, or another client may delete or take the lock. All processes
  of the command then get SIGTERM. Those that still run get SIGKILL before the lock's deadline,
  or within a second if another client already holds it. With the default ttl of 30s, the
  command has about 10 seconds to exit after SIGTERM: see --grace.

  The store may reveal a loss only when the command has ended. The exit code is then 79 instead of
  0, because another holder may have run at the same time. The success of a job with --once-per
  stays recorded. A command that has failed keeps its exit code. A release that fails is no loss.

  A second process, the enforcer, sends these signals even if fencelock itself is stopped or killed.
  If both are killed at the same time, only the command itself gets SIGTERM, and only on Linux.

  If only fencelock is killed, the enforcer terminates the command, and releases the lock as soon as
  the command is gone. But the enforcer cannot get the command's exit code. So if a job with
  --once-per or --every may have succeeded, its lock stays busy until it expires, and the job can
  run again after that.

  fencelock does not terminate daemons, which may outlive the lock. Start a daemon with `setsid -f`.
  Unless fencelock runs as root, it cannot signal the processes of another user, such as a step
  under sudo. It then reports a loss immediately, and waits for them. To avoid that, put sudo before
  fencelock.

  Only on Linux does fencelock find steps under `su -c` or `runuser -c`, and steps with their own
  process group, as under timeout(1). On other systems, use `timeout --foreground`. A process can
  escape if su exits within a second. If fencelock is killed, a step that is less than two seconds
  old can escape if it runs under su or has cleared its environment.

Waiting for the lock:
  If standard error is a terminal, fencelock says why it waits for the lock. Under cron, it waits
  silently. The wait of --takeover-delay is reported only with --verbose.

  Commands get the lock in FIFO order. So a command with --shared also waits behind an earlier
  command that needs the lock exclusively. There is no FIFO order on a quorum, on MongoDB, on
  Kubernetes, on an object store, on Redis without the permissions for the queue, and right after an
  outage. In these cases, the first command that finds the lock free gets it.

  A nested fencelock makes only one attempt for a lock that the outer one holds, because waiting
  could deadlock. It needs FENCELOCK_TOKENS to detect that, and sudo removes this variable.

Scheduled jobs:
  With --once-per, this machine's clock determines the period of a start. Weeks begin on Monday,
  periods such as 15m are aligned to the hour, and periods such as 6h to midnight. Use the time zone
  of the schedule, and the same --prefix everywhere.

  Schedule a job shortly after its period begins, as with `5 0 * * *`. A start that is too early
  finds the previous period done, and one that is too late uses up the next period. Most crons
  ignore a TZ in the crontab for their schedule, although fencelock reads it.

  If the period is done, fencelock exits immediately. Otherwise it waits for the lock, in case the
  job fails on another machine. Without --wait or --try, it waits until the period is done or ends,
  and gives up earlier only if the store fails for 30s. If a job of another period or another client
  still holds the lock after the wait, fencelock reports that, even with --busy-code 0.
  `fencelock jobs` shows the results of the latest runs.

  The exit code 0 marks the period as done. After SIGTERM, SIGINT, SIGQUIT or SIGHUP, it does so
  only with --signal-command-only. Once a job has read from the terminal, only the job receives
  Ctrl-C, so its exit code alone decides.

  A job that has succeeded runs again only if its machine or the store failed before the success was
  recorded, or if the store has lost its data. If the store cannot record a success, as on a full
  disk, fencelock reports that and exits with the job's code. To rerun a job that is done, omit
  --once-per.

  With --max-starts, the store counts each start before the command runs. A run that fails after
  fencelock received SIGTERM, SIGINT, SIGQUIT or SIGHUP does not count, unless SIGKILL killed it. At
  the limit, fencelock exits with 80 regardless of --busy-code, and `fencelock jobs` shows `no
  starts left`. To run the job again in that period, use `fencelock jobs --reset-starts` with the
  job's --key and --prefix, or omit --max-starts.

  With --backoff, the next start is delayed by a backoff that counts from the previous start, on any
  machine. The first is a minute, or a hundredth of the period if that is shorter. None exceeds a
  tenth of the period, or half of the rest of it. fencelock holds no lock during the backoff, and
  notices a success or a reset within five minutes. A run without the flag does not wait.

  If --wait ends during the backoff, or with --try, fencelock exits as busy and uses no start. It
  says when the next start is due, even with --busy-code 0.

Quorum (Redlock):
  With three or five URLs, a command holds the lock while a majority of the servers grants it. So
  one of three may be down. The servers must not replicate each other, and all commands must list
  them in the same order. There is no FENCELOCK_TOKEN, and --shared and --permits are not supported.
  A nested fencelock cannot detect that it is waiting for the outer one.

Signals and input:
  SIGINT, SIGTERM, SIGHUP, SIGQUIT, SIGUSR1, SIGUSR2 and SIGWINCH are forwarded to the command's
  group, or with --signal-command-only to the command. On Linux, signals that were ignored when
  fencelock started, as with nohup, stay ignored, except for SIGTTIN in a terminal. SIGWINCH does
  not end the wait for the lock, because a terminal also sends it when its size changes.

  The command inherits the standard input of fencelock. In a terminal it can prompt for input, and
  Ctrl-C and Ctrl-Z work as usual. A suspended command loses its lock and is terminated, unless it
  is resumed in time. For that reason, a command that is started in the background with & reads
  /dev/null instead of the terminal.

  While the command is in the terminal's foreground, only the command receives Ctrl-C. If it
  survives that, the script that called fencelock continues. To avoid this, add </dev/null.";

pub(crate) const RUN_VARIABLES_AND_CODES: &str = "\
Environment of the command, in addition to that of fencelock, which includes LOCK_URL:
  FENCELOCK_KEY       the key, prefix included
  FENCELOCK_PREFIX    the part of the key that is the prefix
  FENCELOCK_TOKEN     the fencing token. Send it with every write, and let the resource reject
                      smaller numbers. Not set if the store has no fencing tokens
  FENCELOCK_DEADLINE  the lock's deadline when the command started, in milliseconds since
                      1970-01-01 UTC. Each renewal moves the deadline
  FENCELOCK_PERIOD    the period of --once-per, such as 2027-03-28
  FENCELOCK_TOKENS    the tokens of this lock and of all outer locks, each with a hash. A nested
                      fencelock needs them to detect a deadlock
  FENCELOCK_JOB_<pid> on Linux: marks the processes of the command with this PID. Without it,
                      those in other process groups can survive a `kill -9` of fencelock

  With several --key, FENCELOCK_KEY and FENCELOCK_TOKEN have a line for each, in the same order.

Exit codes:
  The command's own exit code, or 128 + N if signal N killed it. Otherwise:
   64  the arguments are invalid
   69  the store is down, rejected the request, or did not respond
   71  the operating system reported an error
   75  another client holds the lock (--busy-code changes this code), the period is done
       (--done-code), the next start is not due (--backoff, also --busy-code), or an outer
       fencelock holds the lock and waiting would deadlock
   79  the lock was lost, so the command did not start, was terminated, or has succeeded without
       the lock; or its background processes did not end in time
   80  the job has reached the limit of --max-starts, and its period is not done
  126  the command cannot be executed
  127  the command was not found";

pub(crate) const LEAD: &str = "\
How it works:
  Start the same command on several machines. It runs on one of them, the leader. The others wait,
  and one of them takes over when the leader fails. If a leader loses its lock, its command is
  terminated as with `fencelock run`, and restarts when this machine becomes the leader again. After
  SIGINT, SIGTERM or SIGQUIT it does not restart.

  fencelock logs each change of state to standard error: waiting, leading, lost and resigning. It
  also logs when the store fails and when it recovers.

  SIGHUP, SIGUSR1 and SIGUSR2 are forwarded to the leader's command, and a standby ignores them. So
  you can send a reload signal to all machines. A standby does exit if its terminal is closed.

  When the command exits by itself, its background processes get --grace to finish. Then fencelock
  releases the lock and exits with the same code, and another machine takes over immediately. If the
  lock turns out to be lost by then, the command does not restart, and 79 replaces the exit code 0.

  To rejoin the election, restart fencelock, for example with systemd. In the unit, set
  KillMode=mixed, so that the command gets SIGTERM only once, and SuccessExitStatus=143, which is
  the exit code after SIGTERM.

  FENCELOCK_TOKEN is the number of the term, which grows with each leader. A paused leader can
  write after its term has ended. So send the number with every write, and let the resource reject
  smaller ones. With several --url, terms have no numbers.

Signals, the environment and the exit codes are those of `fencelock run`: see its manual page.";

pub(crate) const CANDIDATES: &str = "\
A leader that was started without --listed is reported on standard error. With --json, each object
has the fields `label` and `leads`.";

pub(crate) const STATUS: &str = "\
`fencing token N at most` is an upper bound of the holder's token, a number that grows with each
grant: a service can reserve up to 64 at once. The token of `fencelock run` and `lead` is N.";

pub(crate) const LIST: &str = "\
On Redis, the command walks over all keys once. With --prefix, it reads the strings and sorted sets
under that prefix, which resets their idle times. Without --prefix, it reads only the keys that have
a fencing counter. It then omits most locks of a quorum, and those taken with native commands.";

/// The JSON fields that `status`, `watch` and `list` have in common.
pub(crate) const LOCK_JSON: &str = "\
JSON fields:
  key, prefix    the whole key, and the part of it that is the prefix
  held           whether the lock is held
  label          the holder's label
  remaining_ms   the time until the lock expires, unless its holder renews it
  fencing_token  the holder's fencing token, or an upper bound of it
  others         the number of other holders, omitted if there are none. With several holders, the
                 fields above describe the one whose entry expires last
  blocker        on PostgreSQL, the transaction that blocks the lock, if there is one
  pause_ms       for a lock that is not held, the rest of the store's recovery pause, if there is
                 one. A holder whose entry the store has lost may still be running";

/// Only the manual page of `status` has this text, to keep `status --help` short.
pub(crate) const STATUS_ALL_JSON: &str = "\
Additional JSON fields with --all, which are null if the store does not know the value:
  holders         an object for each holder. Redis lists at most 1000
  waiters         an object for each waiter in the store's queue, with mode, at_most and waited_ms.
                  Redis lists at most 1000
  waiter_count    the number of waiters in that queue, including those that are not listed
  runs            an object for each known run of a --once-per job, with period, state, since and
                  label. The state is running, done, failed, or started with --any-result
  only_kept       true if an --every job has finished, and its lock stays busy for the rest of the
                  interval

JSON fields of a holder, in addition to label, remaining_ms and fencing_token:
  mode            exclusive, shared or semaphore
  at_most         the maximum number of holders, or null for a shared lock
  held_for_ms     how long the holder has held the lock
  since_is_exact  false if held_for_ms is only an upper bound
  since, expires  held_for_ms and remaining_ms as UTC timestamps, by this machine's clock";

pub(crate) const WATCH: &str = "\
Reads the lock after each wake-up, and at least once a second. It can miss a holder that acquires
and releases the lock between two reads.

With --json, each object has the fields below and `seconds`, the time since `watch` started. If the
lock cannot be read, the object has only `key`, `seconds` and `error`.";

pub(crate) const JOBS: &str = "\
Prints a row for each job that has started or was skipped in the last 30 days, or 62 days for a
monthly job. That includes the jobs of programs that use the library. The columns STATE to WHERE
describe the latest run:
  running               the job holds its lock. If its machine died, this lasts up to one ttl
  done                  the job has succeeded
  failed (exit code N)  other causes are a signal, a lost lock, --hold-at-most, an error or a panic
  failed (cancelled)    the job was stopped: it exited with 0 after a signal, or was dropped
  failed (no result)    fencelock was killed, its machine died, or the store was unreachable
  skipped (busy lock)   the job of another period, or another client, held the lock
After a state, `no starts left` means that the job has reached the limit of --max-starts or
with_max_starts in that period. WHERE is the label of the lock, so a service should set one with
with_process_label. The last two columns have the age of the last success, and the age and the cause
of the last failure.

Without --key, the command needs the permissions of `fencelock list`, and for a Redis cluster a
redis-cluster:// URL. Jobs with --every have no history.

With --max-age, the exit code is 1 if a job has not succeeded within that time, or if no job is
found. A job that has never run is not listed, so pass --key when you monitor a job. Use --forget to
remove a retired job. It stays listed until the end of the period after its last run.

--reset-starts deletes the counted starts of all periods. It needs the job's lock, so it exits with
75 during a run. A spawned job notices the reset within five minutes. The reset does not override a
success, the latest start, with_max_retries or any_result.

JSON fields of a job:
  key, prefix    the whole key, and the part of it that is the prefix
  overdue        whether the job has exceeded --max-age, or null without that option
  starts         the period, count and limit of a job with --max-starts, or null for other jobs
  out_of_starts  true if that period has used all its starts without a success

The fields latest, running, last_success, last_failure and last_start are null or an event:
  state          running, done, failed or skipped. It is started if a job with --any-result has
                 recorded nothing else: it crashed early, or its version keeps no history
  cause          exit_code, signal, error, panic, lost, held_too_long, cancelled, no_result or busy
  exit_code      the exit code, if that is the cause
  signal         the number of the signal, if that is the cause
  period         the period of the run
  label          where the job ran
  time           when the run ended, in UTC, or when it started if its end is unknown
  duration_ms    how long the job ran";

pub(crate) const COMPLETIONS: &str = "\
Examples:
  fencelock completions bash > ~/.local/share/bash-completion/completions/fencelock
  fencelock completions fish > ~/.config/fish/completions/fencelock.fish
  fencelock completions zsh > /usr/local/share/zsh/site-functions/_fencelock";

pub(crate) const INIT: &str = "\
On PostgreSQL and MySQL, creates the table `fencelock`. An older table on PostgreSQL gets the
columns that --shared, --permits and FIFO order need. Held locks are not affected, and it is safe to
run the command again. The user needs the permission to create the table, or must own it. On
MongoDB, creates the collection `fencelock` and its TTL index. Other stores need no setup.";

pub(crate) const CHECK: &str = "\
Checks the connection, TLS, the user's permissions and the store's settings, such as key eviction on
Redis. Then acquires, renews and releases the lock `fencelock-check`. Use the --prefix of your
locks, because permissions can depend on it. On a quorum, every server is checked.

The result of each check is ok, warning, unknown or failed. Unless it is ok, the next line suggests
a fix. After a warning, exclusive locks still work. The exit code is 69 if a check has failed, and
otherwise 0.

The checks, the stores that have them, and what they find:
  connection  All stores with a server: the server is down, or rejects the credentials
  hosts       All stores: one address leads to several independent servers. Redis, PostgreSQL,
              MySQL, MongoDB, etcd: a host in the URL is down, or belongs to another store. MySQL:
              there are several primaries. MongoDB: there is no majority
  tls         Redis, PostgreSQL, MySQL, MongoDB, etcd, object stores: the certificate is not
              trusted, or the URL of a remote server does not require TLS
  rights      All stores with a server: a permission is missing for locks, or for a feature such as
              wake-ups or `fencelock list`
  eviction    Redis: the maxmemory-policy can evict locks
  recovery    Redis, PostgreSQL, MySQL: new locks wait after a restart or a failover, or the
              recovery pause does not cover this server. On Redis, each prefix has its own pause
  durability  Redis, PostgreSQL, MySQL: a setting allows a crash to lose grants
  backups     MySQL: the database has other tables, so a dump of it can block renewals
  standby     PostgreSQL: a synchronous standby is not connected
  access      PostgreSQL: PUBLIC, or Supabase's anon or authenticated, can write to the table
  limits      Redis, etcd: the primary is full, or --max-txn-ops is too small
  wakeups     PostgreSQL, MongoDB: the wake-up URL is down or points to another database, or the
              server rejects the change stream
  prefix      etcd: the prefix has slashes inside it, so these locks and those of `etcdctl lock` do
              not exclude each other
  table       PostgreSQL, MySQL, MongoDB: the table is missing or hidden, or the collection is
              missing or unsafe. PostgreSQL: it lacks its primary key, or there are several
  migration   PostgreSQL: the table is not migrated
  namespace   Kubernetes: the namespace is missing
  conditions  Object stores: the server ignores the condition of a conditional write
  directory   Files: the directory cannot be used
  lock        All stores: `fencelock-check` cannot be acquired, renewed and released, as on a
              replica, or the store is too slow for the default operation timeout
  jobs        All stores: the store grants locks, but rejects the records of scheduled jobs
  quorum      A quorum: a trial lock fails on the quorum as a whole. This check runs last

The checks hosts, durability, standby, access, limits, prefix and jobs print a line only if they
find a problem, as does wakeups on PostgreSQL. On Redis, durability and limits need the permission
for INFO. No check can see etcd's election timeout or Redis's appendfsync.

With --json, each line has the fields topic, verdict, text, advice and server. The server is null
except on a quorum.";

pub(crate) const REVOKE: &str = "\
The holder's next renewal fails, so its work is cancelled, and `fencelock run` terminates its
command. A leader becomes a candidate again. The holder's entry stays until it expires, so no other
client takes its place before its deadline. Until then, `status` shows the label with `(revoked)` in
front of it.

The command prints how long that takes, and waits for it. Stopping the command does not free the
lock any sooner. The exit code is 75 if no holder matches --label or --if-token, or if a transaction
still blocks the lock.

For a quorum, the lock of another library, and a lock that is only kept after its work, use
`fencelock release --force`. The command rejects a lock that --every has kept. It cannot recognize
one that a service or --permits keeps for less than a day, and would only wait for its end.";

pub(crate) const RELEASE: &str = "\
Deletes the lock's entry, whichever client owns it. Also reserves a fencing token above the holder's
and prints it. A resource that has seen this token rejects later writes from the old holder.

To remove only a specific holder, look it up with `fencelock status --all` or `list --table`:
  --if-token N  does nothing if the lock has gone to another process since you looked. Tasks of one
                process, and the holders of a shared lock, have the same number. A store without
                fencing tokens rejects this option
  --label TEXT  removes only the holders with this label. While other holders remain, no token is
                reserved, so a resource still accepts writes from the old holder
The store compares and deletes atomically. If the lock is held, but no holder matches, the exit
code is 75.

On Redis, a key can also hold your application's data, for example if --prefix is missing. A string
that fencelock did not write, or that has no expiry, is only deleted with --delete-data. That
includes the lock of another library. Values of other types are never deleted. In both cases, the
exit code is 64.

On PostgreSQL, a transaction that has checked the lock blocks the next holder until it ends, and the
exit code is 75. --end-transaction terminates its session. That requires the same database user, or
a member of pg_signal_backend.

For a quorum, list all of its servers, because the holder restores a single missing entry. A
majority must respond. There is no fencing token, so use --label.

Warning: The old holder notices the loss at its next renewal. Until then it continues to work, even
if another client takes the lock. Unless the holder is known to be dead, use `fencelock revoke`.";
