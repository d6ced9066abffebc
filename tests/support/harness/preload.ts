/**
 * Shared setup that `bun test` preloads (see bunfig.toml), so that any test file can run on its
 * own.
 */
import { afterAll, setDefaultTimeout } from "bun:test";
import { removeLeftovers } from "../../../scripts/shared/leftovers.ts";
import { setFreedBytesMin } from "../../../src/base/bytes.ts";

/**
 * The timeout for every test, which overrides `--timeout`. It is long because it only has to catch
 * hangs. No test depends on the speed of the machine.
 */
const timeoutMs = Number(process.env["TEST_TIMEOUT_MS"] ?? 600_000);

// On Windows, the plugin below is not called. This call covers a single file there, and `npm test`
// passes `--timeout` for the others.
setDefaultTimeout(timeoutMs);

// Bun runs this module only once, even for several test files, so a plugin does the per-file setup
// as each file loads.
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

// Leave the repository root, because clients read ./data/secret by default and `npm start` creates
// that file there.
process.chdir(import.meta.dir);

setFreedBytesMin(1);

// Silence warnings, because many tests trigger the library's warnings on purpose.
process.removeAllListeners("warning");

// Clean up in `afterAll`, because `bun test` does not emit the "exit" event.
afterAll(removeLeftovers);
