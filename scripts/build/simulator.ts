/** `bun run build simulator`: builds the simulator page and the web UI. */
import { parseCommandLine } from "../shared/command-line.ts";
import { buildLivePage, buildSimulatorPage } from "./pages.ts";

parseCommandLine({
  name: "build simulator",
  description: `Builds dist/simulator.html, in which the nodes run in the browser, and dist/page.html, which a gateway serves
if it runs from the source.`,
});
await Promise.all([buildSimulatorPage(), buildLivePage()]);
process.stderr.write("built dist/simulator.html and dist/page.html\n");
