// Lint class path: org.apache.hadoop:hadoop-common:3.5.0 org.apache.hadoop:hadoop-annotations:3.5.0

import java.io.File;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;

/** Writes files until SCRATCH/stop exists, and reads them all back. It retries nothing itself. */
public final class Writer {
    private Writer() {}

    public static void main(String[] arguments) throws Exception {
        String scratch = System.getenv("SCRATCH");
        FileSystem files = FileSystem.get(new Configuration());
        int count = 0;
        long longest = 0;
        for (; !new File(scratch, "stop").exists(); count++) {
            long start = System.nanoTime();
            try (var output = files.create(new Path("/rolling/" + count))) {
                output.writeInt(count);
            }
            if (!new File(scratch, "writing").createNewFile()) {
                longest = Math.max(longest, System.nanoTime() - start);
            }
            Thread.sleep(2000);
        }
        for (int index = 0; index < count; index++) {
            try (var input = files.open(new Path("/rolling/" + index))) {
                if (input.readInt() != index) {
                    throw new AssertionError("file " + index + " has changed");
                }
            }
        }
        System.out.printf("%d files are intact; the slowest write took %.1f s%n", count, longest / 1e9);
    }
}
