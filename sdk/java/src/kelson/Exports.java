package kelson;

import kelson.generated.Clock;
import org.teavm.interop.Export;
import org.teavm.interop.Import;

/** The component's entry points. They call the project's {@code scheduler.Scheduler.create()}. */
public final class Exports {
    private static final String PREFIX = "kelson:scheduler/scheduler@0.1.2#";

    private static Instance instance;

    private Exports() {}

    /** Never runs. TeaVM compiles only what is reachable from here. */
    public static void main(String[] arguments) {
        int any = arguments.length;
        Memory.reallocate(any, any, any, any);
        ask(any, any, any, any);
        restore();
        turn(any, any, any);
        Memory.exhaust();
        // Only the runtime creates these, so TeaVM would drop their class names.
        new ArrayIndexOutOfBoundsException().toString();
        new ClassCastException().toString();
        new NullPointerException().toString();
    }

    @Import(module = "wasi_snapshot_preview1", name = "kelson_begin")
    private static native void setClocks(long now, long wall, long seed);

    @Export(name = PREFIX + "ask")
    static int ask(int question, int questionSize, int arguments, int argumentsSize) {
        return call(Memory.read(question, questionSize), Memory.read(arguments, argumentsSize));
    }

    @Export(name = PREFIX + "restore")
    static int restore() {
        return call("restore", null);
    }

    @Export(name = PREFIX + "turn")
    static int turn(long now, long seed, long number) {
        return call("turn", null);
    }

    private static int call(String name, String arguments) {
        if (Wire.current == null) Wire.current = new Memory();
        setClocks(Clock.now(), Clock.wall(), Clock.seed());
        Memory.collectIfDue();
        try {
            if (instance == null) instance = scheduler.Scheduler.create();
            return Memory.answer(dispatch(instance, name, arguments));
        } catch (RuntimeException | Error failure) {
            return Memory.answer(new Wire.Result(false, failure.toString()));
        }
    }

    /** Asks a question if there are arguments, and otherwise restores or takes a turn. */
    static Wire.Result dispatch(Instance target, String name, String arguments) {
        if (arguments != null) return target.ask(name, arguments);
        if (name.equals("restore")) target.restore();
        else target.turn();
        return new Wire.Result(true, "");
    }
}
