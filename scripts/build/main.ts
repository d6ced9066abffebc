/** `bun run build`: everything that is generated from the source. */
import { runSubcommand } from "../shared/command-line.ts";

await runSubcommand({
  name: "build",
  folder: import.meta.dir,
  defaultSubcommand: "executable",
  subcommands: {
    executable: "dist/rusty-boat (the default)",
    library: "dist/library, the npm package",
    simulator: "dist/simulator.html, the simulator as a web page",
    reference: "docs/reference.md, from the comments of the library",
    release: "dist/release, the npm packages for all platforms",
    screenshots: "the pictures of the page in README.md",
  },
});
