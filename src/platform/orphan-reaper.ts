/**
 * Stops a command if this process is killed. The reaper is a small shell process in a session of
 * its own, so that it survives signals to our process group.
 */
import { closeSync, writeSync } from "node:fs";

export type OrphanReaper = {
  /** A unique variable for the environment of a command that starts after the reaper. */
  readonly environment: Readonly<Record<string, string>>;
  /**
   * Tells the reaper what to stop. `target`: a pid, whose descendants are stopped too, or a negative
   * process group id.
   */
  readonly watch: (target: number) => void;
  /** Ends the reaper without stopping anything. Call it once, last. */
  readonly disarm: () => void;
};

/**
 * The script reads two lines: the target, and a message that the target has ended. If the pipe
 * closes before the second line, this process was killed, and the script stops the target. If it
 * closes before the first line, this process was killed while it started the command. On Linux, the
 * script then finds the command by its environment. The arguments are the grace period in seconds
 * and the environment variable.
 *
 * `find_descendants` finds the descendants in the process table, also those that have left the process group. `all` contains
 * "pid:start time" for each of them; the start time detects a reused pid.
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

/** `gracePeriodMs`: time between SIGTERM and SIGKILL. Returns null if there is no shell. */
export function startOrphanReaper(gracePeriodMs: number): OrphanReaper | null {
  const name = "RUSTY_BOAT_COMMAND_ID";
  const id = crypto.randomUUID();
  const grace = (gracePeriodMs / 1000).toFixed(3);
  try {
    const shell = Bun.spawn(["/bin/sh", "-c", script, "sh", grace, `${name}=${id}`], {
      // With this kind of pipe, this process has to close its end itself.
      stdio: ["ignore", "ignore", "ignore", "socket-fd"],
      cwd: "/",
      detached: true,
    });
    shell.unref();
    const pipe = shell.stdio[3];
    // Synchronous, because the command is unprotected until the reaper has read this line.
    const writeLine = (line: string): void => {
      try {
        if (typeof pipe === "number") writeSync(pipe, `${line}\n`);
      } catch {
        // The reaper has ended. The command continues without it.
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
