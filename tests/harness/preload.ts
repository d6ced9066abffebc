/** Loaded before each run of `bun test` (bunfig.toml), which calls no handlers of "exit". */
import { afterAll } from "bun:test";
import { removeLeftovers } from "../../scripts/shared/leftovers.ts";

afterAll(removeLeftovers);
