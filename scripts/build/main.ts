/** `bun run build`: the entry point for building everything that is generated from the source. */
import { runSubcommand } from "../shared/command-line.ts";

await runSubcommand({
  name: "build",
  folder: import.meta.dir,
  defaultSubcommand: "executable",
  subcommands: {
    executable: "dist/rusty-boat (the default)",
    library: "dist/library, the npm package",
    simulator: "dist/simulator.html, the simulator as a web page",
    reference: "the pages on exports, commands and metrics in docs/reference",
    release: "dist/release, the npm packages for all platforms",
    "prepare-release": "the same after its checks, and the fixtures of a new version",
    screenshots: "the pictures of the page in README.md",
  },
});
