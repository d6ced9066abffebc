/**
 * The `verify platforms` checks for the files in docs/deploy that need no containers. `verify
 * deployment` and `verify kubernetes` run the others.
 */
import assert from "node:assert/strict";
import { join } from "node:path";
import { installPackages } from "../../shared/installs.ts";
import { output, root } from "../../shared/programs.ts";
import type { Row } from "./job.ts";

const fileOf = (name: string): string => join(root, "docs", "deploy", name);

const lintRow: Row = {
  title: "Dockerfiles: dockerfile-utils",
  async install() {
    const linter = join(
      await installPackages(["dockerfile-utils@0.16.3"]),
      ".bin/dockerfile-utils",
    );
    return async () => {
      for (const file of ["Dockerfile", "app/Dockerfile"])
        assert.equal(await output([linter, "lint", fileOf(file)]), "");
    };
  },
};

export const containerRows: readonly Row[] = [lintRow];
