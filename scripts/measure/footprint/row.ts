/** A row in the results table: the name of a measurement and its value. */
import { markdownTable } from "../table.ts";

export type Row = { readonly what: string; readonly measured: string };

export const row = (what: string, measured: string): Row => ({ what, measured });

export const notMeasured = (what: string, reason: string): Row =>
  row(what, `not measured: ${reason}`);

export const rowsTable = (rows: readonly Row[]): string =>
  markdownTable(
    ["what:", "measured:"],
    rows.map(({ what, measured }) => [what, measured]),
  );
