import { Lock } from "lucide-react";
import type { Schemas } from "@/api/client";
import { useApi } from "@/api/useApi";
import { Empty } from "@/components/Empty";
import { Loaded } from "@/components/Loaded";
import { Emulator } from "./Emulator";

export function Terminal({ task }: { task: Schemas["TaskRow"] }) {
  const { namespace } = task.workload;
  const access = useApi("/v1/access/check", { role: "operator", namespace }, { live: false });
  return (
    <Loaded query={access}>
      {({ allowed }) =>
        allowed ? (
          <Emulator task={task} />
        ) : (
          <Empty icon={Lock} title="Permission denied">
            A terminal requires the operator role in the namespace {namespace}.
          </Empty>
        )
      }
    </Loaded>
  );
}
