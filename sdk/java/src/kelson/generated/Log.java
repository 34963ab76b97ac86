// Generated from wit/ by sdk/bindings. Do not edit.
package kelson.generated;

import kelson.Wire;
import org.teavm.interop.Import;

/** {@code kelson:scheduler/log@0.1.2}, documented in {@code .kelson/wit/log.wit}. */
public final class Log {
    private Log() {}

    public static void write(int level, String line) {
        Wire w = Wire.begin().put(level).put(line);
        if (!w.send("log.write")) writeImport(w.intAt(0), w.intAt(1), w.intAt(2));
    }

    @Import(module = "kelson:scheduler/log@0.1.2", name = "write")
    private static native void writeImport(int p0, int p1, int p2);
}
