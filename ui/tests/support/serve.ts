// `npm run cluster`: runs the seeded cluster until it is interrupted.
import { startSeeded } from "./setup";

const nodes = await startSeeded();
const { cluster } = nodes;
for (const signal of ["SIGINT", "SIGTERM"]) process.once(signal, () => nodes.stop());
console.log(`export KELSON_UI_CLUSTER=${cluster.directory}
export KELSON_ADDR=${cluster.url}
export KELSON_CREDENTIALS=${cluster.env.KELSON_CREDENTIALS}
# Log in at ${cluster.url}/ui/ with ${await cluster.token("admin")}`);
