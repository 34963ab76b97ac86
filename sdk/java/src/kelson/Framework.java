package kelson;

import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.function.Function;

/** A framework's description, and one instance of its scheduler. */
public final class Framework implements Instance {
    record Kind(String name, String doc, Function<Fields, Spec> reader) {}

    final List<Kind> kinds = new ArrayList<>();
    Function<Fields, ?> configReader;
    private final List<String> restarting = new ArrayList<>();
    private final List<String> autoscaling = new ArrayList<>();
    private final Seat seat = new Seat(this);
    private final String name;
    private final String version;

    public Framework(String name, String version) {
        this.name = name;
        this.version = version;
    }

    /** Adds a kind. A field named {@code count} is displayed as its desired number of tasks. */
    public Framework kind(String kind, String doc, Function<Fields, Spec> reader) {
        kinds.add(new Kind(kind, doc, reader));
        return this;
    }

    /** Has agents restart the failed tasks of a kind in place, even without a control plane. */
    public Framework restartsInPlace(String kind) {
        for (Kind known : kinds) {
            if (!known.name().equals(kind)) continue;
            restarting.add(kind);
            return this;
        }
        throw new IllegalArgumentException("add the kind " + kind + " before restartsInPlace");
    }

    /** Lets manifests of a kind have {@code autoscale}, which then sets its {@code count}. */
    public Framework autoscales(String kind) {
        for (Kind known : kinds) {
            if (!known.name().equals(kind)) continue;
            autoscaling.add(kind);
            return this;
        }
        throw new IllegalArgumentException("add the kind " + kind + " before autoscales");
    }

    boolean hasAutoscaling() {
        return !autoscaling.isEmpty();
    }

    /** Declares the Framework's {@code spec.config}, which {@link Work#config} returns. */
    public Framework config(Function<Fields, ?> reader) {
        configReader = reader;
        return this;
    }

    @Override
    public Wire.Result ask(String question, String arguments) {
        return switch (question) {
            case "describe" -> new Wire.Result(true, Json.write(describe()));
            case "validate" -> new Wire.Result(true, Json.write(validate(Json.parse(arguments))));
            default -> new Wire.Result(false, "unknown question");
        };
    }

    @Override
    public void restore() {
        seat.readRows();
    }

    @Override
    public void turn() {
        seat.turn();
    }

    private Object describe() {
        List<Object> described = new ArrayList<>();
        for (Kind kind : kinds) {
            Map<String, Object> schema = Fields.schema(kind.reader());
            schema.putAll(Json.object(
                "$ref", "urn:kelson:template", "title", kind.name(), "description", kind.doc()));
            if (restarting.contains(kind.name())) schema.put("x-kelson-restart-in-place", true);
            if (autoscaling.contains(kind.name())) schema.put("x-kelson-autoscale", true);
            var entry =
                Json.object("kind", kind.name(), "schema", schema, "templates", List.of(""));
            if (Json.get(schema, "properties", "count") != null) entry.put("count", "/count");
            described.add(entry);
        }
        var description = Json.object("name", name, "version", version, "kinds", described);
        if (configReader != null) description.put("configSchema", Fields.schema(configReader));
        return description;
    }

    private Object validate(Object request) {
        List<Object> problems = new ArrayList<>();
        for (Kind kind : kinds) {
            if (!kind.name().equals(Json.get(request, "kind"))) continue;
            Spec spec = kind.reader().apply(new Fields(Json.get(request, "spec")));
            for (Spec.Problem it : spec.validate()) {
                problems.add(Json.object("pointer", it.pointer(), "message", it.message()));
            }
        }
        return Json.object("problems", problems);
    }
}
