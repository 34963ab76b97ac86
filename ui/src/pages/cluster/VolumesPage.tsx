import { Page } from "@/components/Page";
import { useNamespace } from "@/shell/useNamespace";
import { BackupTable } from "./BackupTable";
import { VolumeTable } from "./VolumeTable";

export function VolumesPage() {
  const namespace = useNamespace();
  return (
    <Page title="Volumes" subtitle="Local storage that outlives tasks.">
      <VolumeTable namespace={namespace} />
      <BackupTable namespace={namespace} />
    </Page>
  );
}
