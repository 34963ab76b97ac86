import { Boxes } from "lucide-react";
import { Link } from "wouter";
import { Empty } from "@/components/Empty";
import { scoped, useNamespace } from "@/shell/useNamespace";

export function NoWorkloads() {
  const namespace = useNamespace();
  return (
    <Empty icon={Boxes} title={namespace ? `No workloads in ${namespace}` : "No workloads yet"}>
      Commit a manifest to one of the <Link href={scoped("/sources")}>sources</Link> to run a
      workload. <code>kelson init</code> writes an example.
    </Empty>
  );
}
