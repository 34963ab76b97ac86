// Generated from wit/ by sdk/bindings. Do not edit.
package kelson.generated;

import kelson.Wire;
import org.teavm.interop.Import;

/** {@code kelson:scheduler/limits@0.1.2}, documented in {@code .kelson/wit/limits.wit}. */
public final class Limits {
    private Limits() {}

    public static java.util.Map<String, Long> all() {
        Wire w = Wire.begin();
        if (!w.send("limits.all")) allImport(w.resultArea());
        return w.longPairs();
    }

    @Import(module = "kelson:scheduler/limits@0.1.2", name = "all")
    private static native void allImport(int result);
}
