/** The implementation of `#age` in the npm package, where age.ts is built as a separate module. */
import type { Age } from "./load-age.ts";

export const loadAge = async (): Promise<Age> => require("./embedded-age.cjs");
