import { Page } from "@/components/Page";
import { useNamespace } from "@/shell/useNamespace";
import { VolumeTable } from "./VolumeTable";

export function VolumesPage() {
  return (
    <Page title="Volumes" subtitle="Local storage that outlives tasks.">
      <VolumeTable namespace={useNamespace()} />
    </Page>
  );
}
