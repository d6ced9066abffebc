/**
 * A sample application that tests/long/cluster/data-folder.test.ts runs as a child process. It
 * executes each call that its parent sends, and replies with the result.
 */
import type { OpenOptions } from "../../../src/embedded.ts";
import type { Boat } from "../../../src/index.ts";

export type Call =
  | { readonly kind: "open"; readonly options: OpenOptions; readonly uid: number | null }
  /** Writes a key. If `isSaved` is true, also waits until the write has been backed up. */
  | { readonly kind: "put"; readonly key: string; readonly isSaved: boolean }
  | { readonly kind: "lock" | "list" | "dispose" };

export type Answer = { readonly keys?: readonly string[]; readonly error?: string };

// Load the built library, because it starts faster than the TypeScript source.
const { open }: typeof import("../../../src/embedded.ts") = await import(
  `${import.meta.dir}/../../../dist/library/embedded.js`
);

let boat: Boat;

async function execute(call: Call): Promise<Answer> {
  if (call.kind === "open") {
    if (call.uid !== null) {
      process.setgid!(call.uid);
      process.setuid!(call.uid);
    }
    boat = await open({ ...call.options, timeoutMs: 30_000, log: () => {} });
  } else if (call.kind === "put") {
    const { revision } = await boat.put(call.key, "");
    while (call.isSaved && (await boat.status()).backup!.revision < revision) await Bun.sleep(20);
  } else if (call.kind === "lock") await boat.lock("migrate", () => {});
  else if (call.kind === "dispose") return boat.dispose().then(() => ({}));
  return { keys: (await boat.list({ prefix: "" })).map(({ key }) => key) };
}

process.on("disconnect", () => process.exit());
process.on("message", (call: Call) => {
  void execute(call)
    .catch((error) => ({ error: `${error.code}: ${error.message}` }))
    .then((answer) => process.send!(answer));
});
