/**
 * Runs a scenario: a list of steps in one shell, so that variables and functions carry over from
 * step to step, as they do for a user who follows a guide.
 */
import assert from "node:assert/strict";
import { blocksIn } from "../../shared/manual.ts";
import { Program, until } from "../../shared/processes.ts";
import { say } from "../../shared/programs.ts";

export type Step = { readonly title: string; readonly commands: string };

export type Scenario = {
  readonly title: string;
  readonly steps: readonly Step[];
};

const stepMsMax = 10 * 60_000;

export const step = (title: string, commands: string): Step => ({ title, commands });

/** Returns the commands of a section of the manual as a step: all its blocks, or only one. */
export function fromManual(place: string, block?: number): Step {
  const blocks = blocksIn(place);
  const commands = block === undefined ? blocks.join("\n") : blocks[block];
  assert.ok(commands !== undefined, `${place} has only ${blocks.length} blocks`);
  return { title: place, commands };
}

export const createSecret: Step = fromManual("operations/secret.md#Creating a secret");

/** Lets a step continue after a command fails, like a user's shell. The next step must check it. */
export const ignoringFailures = ({ title, commands }: Step): Step => ({
  title,
  commands: `set +e\n${commands}\nset -e`,
});

const prelude = `set -eu
  trap 'case $- in *e*) echo "failed: $BASH_COMMAND";; esac' ERR
  # Fails unless the command prints the expected text.
  prints() {
    local expected=$1 found; shift
    found=$("$@" 2>&1) || { echo "$* failed: $found"; exit 1; }
    [[ $found == *"$expected"* ]] || { echo "$* printed '$found' instead of '$expected'"; exit 1; }
  }
  # Repeats the command for up to a minute, until it prints the expected text.
  eventually() {
    for _ in $(seq 60); do (prints "$@") > /dev/null && return; sleep 1; done
    prints "$@"
  }`;

/** Removes what a scenario has started, and shows the containers' logs if it has failed. */
const podmanCleanup = `finish() {
    local status=$?
    set +e
    [ $status = 0 ] || for name in $(podman ps --all --format '{{.Names}}'); do
      echo "-- $name"
      podman logs --tail 10 $name
      podman exec $name journalctl --lines 10 --unit 'rusty-boat*' 2> /dev/null
    done
    kill $(jobs -p) 2> /dev/null
    { podman rm --all --force --time 0; podman volume prune --force; podman network prune --force; } > /dev/null
    exit $status
  }
  trap finish EXIT`;

type RunOptions = {
  readonly folder: string;
  readonly variables: object;
  readonly isVerbose: boolean;
  /** Commands that set a trap for the shell's exit. By default, it removes Podman's containers. */
  readonly cleanup?: string;
};

/** Runs the steps in `folder`. Throws with the output of the step that fails or hangs. */
export async function runSteps(
  steps: readonly Step[],
  { folder, variables, isVerbose, cleanup = podmanCleanup }: RunOptions,
): Promise<void> {
  const markerOf = (index: number): string => `== end of step ${index} ==`;
  const script = steps.map(({ commands }, index) => `${commands}\necho "${markerOf(index)}"`);
  const text = ["exec 2>&1", prelude, cleanup, ...script].join("\n");
  const shell = new Program(folder, ["bash", "-c", text], variables);
  // With Podman, `docker compose run --rm` exits with 0 even if its command fails. Only the next
  // step notices that, so a failure also shows the output of the step before it.
  let previous = "";
  for (const [index, { title }] of steps.entries()) {
    say(`        ${title}`);
    const isDone = (): boolean => shell.text.includes(markerOf(index));
    const hasEnded = (): boolean => (shell.child.exitCode ?? shell.child.signalCode) !== null;
    await until(() => isDone() || hasEnded(), title, stepMsMax).catch(() => shell.child.kill());
    if (!isDone()) await shell.exit();
    const shown = previous.slice(-3000) + shell.text.slice(-12_000);
    assert.ok(isDone(), `"${title}" has failed or timed out:\n${shown}`);
    const end = shell.text.indexOf(markerOf(index));
    previous = shell.text.slice(0, end);
    if (isVerbose) say(previous.trim());
    shell.text = shell.text.slice(end + markerOf(index).length);
  }
  await shell.output();
}
