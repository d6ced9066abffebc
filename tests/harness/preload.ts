/** Loaded before each run of `bun test` (bunfig.toml), so that any test file can run on its own. */
import { afterAll, setDefaultTimeout } from "bun:test";
import { removeLeftovers } from "../../scripts/shared/leftovers.ts";

/**
 * Only ends a test that hangs: no test depends on the speed of the machine. Replaces `--timeout`.
 */
const timeoutMs = Number(process.env["TEST_TIMEOUT_MS"] ?? 600_000);

// Bun runs this module only once for several files, so the plugin prepares each file as it loads.
Bun.plugin({
  name: "prepare each test file",
  setup(build) {
    build.onLoad({ filter: /\.test\.ts$/ }, async ({ path }) => {
      removeLeftovers();
      setDefaultTimeout(timeoutMs);
      return { contents: await Bun.file(path).text(), loader: "ts" };
    });
  },
});

// Clients read ./data/secret by default, and `npm start` creates that file in the checkout's root.
process.chdir(import.meta.dir);

// Many tests provoke the library's warnings on purpose. Don't print those.
process.removeAllListeners("warning");

// `bun test` does not emit "exit".
afterAll(removeLeftovers);
