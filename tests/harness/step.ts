/**
 * Runs one named step of a scenario: a test whose steps build on each other, because starting real
 * processes for each of them would be too slow. A failure names the step.
 */
export async function step(name: string, run: () => Promise<void>): Promise<void> {
  try {
    await run();
  } catch (error) {
    if (error instanceof Error) error.message = `in the step "${name}": ${error.message}`;
    throw error;
  }
}
