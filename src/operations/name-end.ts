/**
 * Ends the name of a queue or a cache in its keys. A name cannot contain it, so the keys of one name
 * never fall into the ranges of another.
 */
export const nameEnd = "/:";
