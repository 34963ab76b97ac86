import { Empty } from "@/components/Empty";

export function NoSources() {
  return (
    <Empty title="No sources">
      Add a git repository with <code>kelson source add NAME URL</code>.
    </Empty>
  );
}
