import { Nodes } from "./nodes";
import { seed } from "./seed";

/** Starts the cluster that specs share, unless KELSON_UI_CLUSTER names a running one. */
export default async function setup(): Promise<(() => Promise<void>) | undefined> {
  if (process.env.KELSON_UI_CLUSTER) return;
  const nodes = await startSeeded();
  process.env.KELSON_UI_CLUSTER = nodes.cluster.directory;
  return () => nodes.stop();
}

export async function startSeeded(): Promise<Nodes> {
  const nodes = new Nodes();
  try {
    await seed(nodes);
    return nodes;
  } catch (error) {
    await nodes.stop();
    throw error;
  }
}
