// Generated from wit/ by sdk/bindings. Do not edit.
package kelson.generated;

import kelson.Wire;
import org.teavm.interop.Import;

/** {@code kelson:scheduler/clock@0.1.2}, documented in {@code .kelson/wit/clock.wit}. */
public final class Clock {
    private Clock() {}

    public static long now() {
        Wire w = Wire.begin();
        if (!w.send("clock.now")) return nowImport();
        return w.int64();
    }

    @Import(module = "kelson:scheduler/clock@0.1.2", name = "now")
    private static native long nowImport();

    public static long wall() {
        Wire w = Wire.begin();
        if (!w.send("clock.wall")) return wallImport();
        return w.int64();
    }

    @Import(module = "kelson:scheduler/clock@0.1.2", name = "wall")
    private static native long wallImport();

    public static long seed() {
        Wire w = Wire.begin();
        if (!w.send("clock.seed")) return seedImport();
        return w.int64();
    }

    @Import(module = "kelson:scheduler/clock@0.1.2", name = "seed")
    private static native long seedImport();

    public static long turnNo() {
        Wire w = Wire.begin();
        if (!w.send("clock.turn-no")) return turnNoImport();
        return w.int64();
    }

    @Import(module = "kelson:scheduler/clock@0.1.2", name = "turn-no")
    private static native long turnNoImport();
}
