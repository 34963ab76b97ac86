// Generated from wit/ by sdk/bindings. Do not edit.
package kelson.generated;

import kelson.Wire;
import org.teavm.interop.Import;

/** {@code kelson:scheduler/state@0.1.2}, documented in {@code .kelson/wit/state.wit}. */
public final class State {
    private State() {}

    public static byte[] get(String key) {
        Wire w = Wire.begin().put(key);
        if (!w.send("state.get")) getImport(w.intAt(0), w.intAt(1), w.resultArea());
        return w.isSome() ? w.bytes() : null;
    }

    @Import(module = "kelson:scheduler/state@0.1.2", name = "get")
    private static native void getImport(int p0, int p1, int result);

    public static void set(int group, String key, byte[] value) {
        Wire w = Wire.begin().put(group).put(key).put(value);
        if (!w.send("state.set")) setImport(w.intAt(0), w.intAt(1), w.intAt(2), w.intAt(3), w.intAt(4));
    }

    @Import(module = "kelson:scheduler/state@0.1.2", name = "set")
    private static native void setImport(int p0, int p1, int p2, int p3, int p4);

    public static void delete(int group, String key) {
        Wire w = Wire.begin().put(group).put(key);
        if (!w.send("state.delete")) deleteImport(w.intAt(0), w.intAt(1), w.intAt(2));
    }

    @Import(module = "kelson:scheduler/state@0.1.2", name = "delete")
    private static native void deleteImport(int p0, int p1, int p2);

    public static long bytesLeft() {
        Wire w = Wire.begin();
        if (!w.send("state.bytes-left")) return bytesLeftImport();
        return w.int64();
    }

    @Import(module = "kelson:scheduler/state@0.1.2", name = "bytes-left")
    private static native long bytesLeftImport();

    public static String[] list(String prefix, String after) {
        Wire w = Wire.begin().put(prefix).put(after);
        if (!w.send("state.list")) listImport(w.intAt(0), w.intAt(1), w.intAt(2), w.intAt(3), w.resultArea());
        return w.strings();
    }

    @Import(module = "kelson:scheduler/state@0.1.2", name = "list")
    private static native void listImport(int p0, int p1, int p2, int p3, int result);
}
