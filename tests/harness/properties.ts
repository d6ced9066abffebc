/**
 * fast-check, with the seed `PROPERTY_SEED` if that is set. The gate derives it from the commit, so
 * a failure there can be repeated.
 */
import fc from "fast-check";

const seed = process.env.PROPERTY_SEED;
if (seed !== undefined) fc.configureGlobal({ seed: Number(seed) });

export { fc };
