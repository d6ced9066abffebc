/**
 * If this process is killed while a command that it started is still running, the orphan reaper
 * stops that command. The reaper is a small shell script. It runs in its own session, so signals
 * sent to our process group do not reach it.
 */
import { closeSync, writeSync } from "node:fs";

export type OrphanReaper = {
  /**
   * A unique environment variable to set for the command, so that the reaper can find the command
   * even without knowing its PID. The command must be started after the reaper.
   */
  readonly environment: Readonly<Record<string, string>>;
  /**
   * Tells the reaper what to stop. `target` is either a PID, whose descendants are stopped too, or
   * a negated process group ID.
   */
  readonly watch: (target: number) => void;
  /**
   * Makes the reaper exit without stopping anything. Call it exactly once, and do not use the
   * reaper afterwards.
   */
  readonly disarm: () => void;
};

/**
 * The reaper's shell script. Its arguments are the grace period in seconds and the environment
 * variable that marks the command.
 *
 * The script reads two lines from a pipe. The first line names the target (the process or process
 * group to stop), and the second reports that the target has exited. If this process is killed, the
 * pipe closes early:
 *
 * - If the pipe closes after the first line, the script stops the target.
 * - If the pipe closes before the first line, this process was killed while starting the command.
 *   On Linux, the script then finds the command by its environment variable.
 *
 * `find_descendants` looks up the target's descendants in the process table, including any that
 * have left the process group. The descendants are stored in `all` as "pid:start time" pairs, so
 * that the script can detect a reused PID.
 */
const script = `
grace=$1 variable=$2
if read -r target <&3; then
  read -r ended <&3 && exit 0
else
  file=$(grep -lsF -e "$variable" /proc/[0-9]*/environ | head -n 1)
  target=\${file#/proc/}
  target=\${target%/environ}
  [ -n "$target" ] || exit 0
fi

table() {
  if [ -r /proc/self/stat ]; then
    for file in /proc/[0-9]*/stat; do
      { read -r line < "$file"; } 2> /dev/null || continue
      pid=\${file#/proc/}
      set -- \${line##*) }
      [ "$1" = Z ] || echo "\${pid%/stat} $2 \${20}"
    done
  else
    ps -A -o pid=,ppid=,stat=,lstart= | awk '$3 !~ /^Z/ { print $1, $2, $5 $6 $7 $8 }'
  fi
}

all=" "
find_descendants() {
  rows=$(table)
  known=$all
  all=" "
  # Keep the processes found before, even if their parent has ended since.
  while read -r pid parent started; do
    case "$known" in *" $pid:$started "*) all="$all$pid:$started " ;; esac
    [ "$pid" = "$root" ] && all="$all$pid:$started "
  done <<END
$rows
END
  root=
  before=
  until [ "$all" = "$before" ]; do
    before=$all
    while read -r pid parent started; do
      case "$all" in *" $pid:"*) continue ;; esac
      case "$all" in *" $parent:"*) all="$all$pid:$started " ;; esac
    done <<END
$rows
END
  done
}

signal_all() {
  for process in $all; do kill -s "$1" "\${process%%:*}"; done
}

# The command was never started.
[ "$target" = ended ] && exit 0
root=\${target#-}
find_descendants
case "$target" in
  -*) kill -s TERM -- "$target" ;;
  *) signal_all TERM ;;
esac
sleep "$grace"
find_descendants
# A suspended process cannot start new ones between the lookup and SIGKILL.
signal_all STOP
case "$target" in -*) kill -s KILL -- "$target" ;; esac
find_descendants
signal_all KILL
`;

/**
 * Starts a reaper that waits `gracePeriodMs` between SIGTERM and SIGKILL. Returns null if no shell
 * is available.
 */
export function startOrphanReaper(gracePeriodMs: number): OrphanReaper | null {
  const name = "RUSTY_BOAT_COMMAND_ID";
  const id = crypto.randomUUID();
  const grace = (gracePeriodMs / 1000).toFixed(3);
  try {
    const shell = Bun.spawn(["/bin/sh", "-c", script, "sh", grace, `${name}=${id}`], {
      // With "socket-fd", we are responsible for closing our end of the pipe.
      stdio: ["ignore", "ignore", "ignore", "socket-fd"],
      cwd: "/",
      detached: true,
    });
    shell.unref();
    const pipe = shell.stdio[3];
    // The write is synchronous because the reaper should learn the command's PID as early as
    // possible, in case this process is killed.
    const writeLine = (line: string): void => {
      try {
        if (typeof pipe === "number") writeSync(pipe, `${line}\n`);
      } catch {
        // The write failed because the reaper has exited. Let the command run without a reaper.
      }
    };
    return {
      environment: { [name]: id },
      watch: (target) => writeLine(`${target}`),
      disarm: () => {
        writeLine("ended");
        if (typeof pipe === "number") closeSync(pipe);
      },
    };
  } catch {
    return null;
  }
}
