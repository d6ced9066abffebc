/**
 * Exports fast-check, seeded with the `PROPERTY_SEED` environment variable if it is set. CI
 * (`.ci/run`) derives that seed from the commit hash, so that CI failures are reproducible.
 */
import * as fc from "fast-check";

const seed = process.env.PROPERTY_SEED;
if (seed !== undefined) fc.configureGlobal({ seed: Number(seed) });

export { fc };
