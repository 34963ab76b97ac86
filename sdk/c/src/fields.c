// From tables of fields: structs that are read and written, and the schemas of the description.
#include "internal.h"

// The largest integer of the treaty.
#define LARGEST 9007199254740991.0

static const kelson_field backoff_fields[] = {
    {KELSON_FIELD("initial", kelson_backoff, initial), .by_default = "1s",
     .description = "The first delay."},
    {KELSON_FIELD("factor", kelson_backoff, factor), .by_default = "1.15", .min = 1, .max = 100,
     .description = "The multiplier for each further delay."},
    {KELSON_FIELD("max", kelson_backoff, max), .by_default = "5m",
     .description = "The maximum delay."},
    {0},
};

static const kelson_field rolling_fields[] = {
    {KELSON_FIELD("maxUnavailable", kelson_rolling, max_unavailable), .by_default = "0",
     .description = "How many tasks may be unavailable: a number, or a percentage such as "
                    "\"25%\". At least 1 without surge."},
    {KELSON_FIELD("maxSurge", kelson_rolling, max_surge), .by_default = "0",
     .description = "How many extra tasks may run during a rollout: a number, or a "
                    "percentage. Ignored for tasks with volumes or fixed ports."},
    {KELSON_FIELD("minHealthyTime", kelson_rolling, min_healthy_time), .by_default = "5s",
     .description = "How long a new task must be healthy to count as available."},
    {0},
};

static const struct {
    const char *name;
    uint64_t ms;
} units[] = {{"h", 3600000}, {"m", 60000}, {"s", 1000}, {"ms", 1}};

// A kind without fields has no table.
#define EACH_FIELD(field, fields)                                                                  \
    for (const kelson_field *field = (fields); field && field->name; field++)

// The fields of a member that is a struct; NULL of any other.
static const kelson_field *inner_fields(const kelson_field *field) {
    if (field->type == KELSON_TYPE_BACKOFF) return backoff_fields;
    if (field->type == KELSON_TYPE_ROLLING) return rolling_fields;
    if (field->type != KELSON_TYPE_OBJECT) return NULL;
    if (!field->fields)
        kl_misuse("field '%s' has a type that KELSON_FIELD does not support: use a supported "
                  "type, or set .fields for a struct", field->name);
    return field->fields;
}

static bool can_be_empty(const kelson_field *fields);

// The default as JSON; NULL where there is none. A struct has one where it needs no field.
static const char *default_of(const kelson_field *field) {
    const char *text = field->by_default;
    if (text) {
        bool is_string = field->type == KELSON_TYPE_STRING || field->type == KELSON_TYPE_DURATION ||
                         field->choices || (field->type == KELSON_TYPE_AMOUNT && strchr(text, '%'));
        return is_string ? kelson_quote(text) : text;
    }
    const kelson_field *inner = inner_fields(field);
    return inner && !field->is_optional && can_be_empty(inner) ? "{}" : NULL;
}

static bool can_be_empty(const kelson_field *fields) {
    EACH_FIELD(field, fields)
        if (!field->is_optional && !default_of(field)) return false;
    return true;
}

typedef struct {
    double min, max;
} range;

static range range_of(const kelson_field *field) {
    range all = {-__builtin_inf(), __builtin_inf()};
    if (field->type == KELSON_TYPE_I32) all = (range){INT32_MIN, INT32_MAX};
    if (field->type == KELSON_TYPE_U32) all = (range){0, UINT32_MAX};
    if (field->type == KELSON_TYPE_I64) all = (range){-LARGEST, LARGEST};
    if (field->type == KELSON_TYPE_U64) all = (range){0, LARGEST};
    if (field->type == KELSON_TYPE_AMOUNT) all = (range){0, 100000};
    if (field->min == 0 && field->max == 0) return all;
    all.min = KL_MAX(all.min, field->min);
    if (field->max >= field->min) all.max = KL_MIN(all.max, field->max);
    return all;
}

static const char *number_text(double number) {
    bool is_whole = __builtin_fabs(number) <= LARGEST && number == (double)(int64_t)number;
    if (is_whole) return kelson_format("%" PRId64, (int64_t)number);
    if (!__builtin_isfinite(number)) return "null";
    // Above this, 15 digits would be rounded up to what no double holds.
    const double most = 1.79769313486231e308;
    return kelson_format("%.15g", KL_MAX(-most, KL_MIN(number, most)));
}

const char *kl_list_of(const char *const *choices) {
    kelson_text list = {0};
    for (; *choices; choices++)
        kelson_append(&list, "%s%s", list.size ? "," : "", kelson_quote(*choices));
    return kelson_format("[%s]", list.size ? list.chars : "");
}

// ---- Reading ------------------------------------------------------------------------------------
//
// Functions that read one value return what is wrong with it, or NULL.

static const char *read_duration(const char *at, kelson_duration *into) {
    const char *wrong = "expected a duration such as 30s or 1m30s";
    if (!at || !*at) return wrong;
    for (into->ms = 0; *at;) {
        char *unit;
        uint64_t number = strtoull(at, &unit, 10);
        if (*at < '0' || *at > '9') return wrong;
        size_t place = 4;
        // From the last, or "ms" would be taken for "m".
        while (place && strncmp(unit, units[place - 1].name, strlen(units[place - 1].name)) != 0)
            place--;
        if (!place--) return wrong;
        if (number > ((uint64_t)LARGEST - into->ms) / units[place].ms) return "is too long";
        into->ms += number * units[place].ms;
        at = unit + strlen(units[place].name);
    }
    return NULL;
}

static const char *read_number(kelson_json json, const kelson_field *field, void *into) {
    double number;
    range allowed = range_of(field);
    if (!kelson_json_number(json, &number)) return "must be a number";
    if (number < allowed.min) return kelson_format("must be at least %s", number_text(allowed.min));
    if (number > allowed.max)
        return kelson_format("must be at most %s", number_text(allowed.max));
    if (field->type != KELSON_TYPE_DOUBLE && number != __builtin_trunc(number))
        return "must be a whole number";
    switch (field->type) {
    case KELSON_TYPE_DOUBLE: *(double *)into = number; break;
    case KELSON_TYPE_I32: *(int32_t *)into = (int32_t)number; break;
    case KELSON_TYPE_I64: *(int64_t *)into = (int64_t)number; break;
    case KELSON_TYPE_U64: *(uint64_t *)into = (uint64_t)number; break;
    default: *(uint32_t *)into = (uint32_t)number; break;
    }
    return NULL;
}

static const char *read_amount(kelson_json json, const kelson_field *field, kelson_amount *into) {
    const char *text = kelson_json_string(json);
    if (!text) return read_number(json, field, &into->number);
    char *end;
    uint64_t percent = strtoull(text, &end, 10);
    if (end == text || strcmp(end, "%") != 0 || percent > 100)
        return "write a number, or a percentage such as \"25%\"";
    *into = (kelson_amount){(uint32_t)percent, true};
    return NULL;
}

static const char *read_choice(const char *text, const kelson_field *field, void *into) {
    for (uint32_t place = 0; text && field->choices[place]; place++) {
        if (strcmp(text, field->choices[place]) != 0) continue;
        if (field->type == KELSON_TYPE_STRING) *(const char **)into = field->choices[place];
        else *(uint32_t *)into = place;
        return NULL;
    }
    return kelson_format("must be one of %s", kl_list_of(field->choices));
}

static const char *read_value(kelson_json json, const kelson_field *field, void *into,
                              kl_arena *arena) {
    const char *text = kelson_json_string(json);
    if (field->choices) return read_choice(text, field, into);
    switch (field->type) {
    case KELSON_TYPE_BOOL: return kelson_json_bool(json, into) ? NULL : "must be true or false";
    case KELSON_TYPE_DURATION: return read_duration(text, into);
    case KELSON_TYPE_AMOUNT: return read_amount(json, field, into);
    case KELSON_TYPE_STRING:
        if (!text) return "must be a string";
        *(const char **)into = kl_copy(arena, text, strlen(text));
        return NULL;
    case KELSON_TYPE_JSON:
        *(kelson_json *)into = (kelson_json){kl_copy(arena, json.text, json.size), json.size};
        return NULL;
    default: return read_number(json, field, into);
    }
}

static bool is_nothing(kelson_json json) {
    return !json.text || *json.text == 'n';
}

// Reads into a struct that is zeroed. The problem has no message where all is well.
static kl_problem read_object(kelson_json json, const kelson_field *fields, char *into,
                              kl_arena *arena) {
    if (!is_nothing(json) && *json.text != '{') return (kl_problem){"", "must be an object"};
    EACH_FIELD(field, fields) {
        kelson_json value = kl_member(json, field->name);
        if (is_nothing(value)) value = kelson_json_of(default_of(field));
        if (!value.text && field->is_optional) continue;
        void *member = into + field->offset;
        kl_problem problem = {"", NULL};
        if (!value.text) problem.message = "is missing";
        else if (!inner_fields(field)) problem.message = read_value(value, field, member, arena);
        else problem = read_object(value, inner_fields(field), member, arena);
        const kelson_backoff *backoff = field->type == KELSON_TYPE_BACKOFF ? member : NULL;
        if (!problem.message && backoff && backoff->max.ms < backoff->initial.ms)
            problem = (kl_problem){"/max", "must not be shorter than initial"};
        if (!problem.message) continue;
        problem.pointer = kelson_format("/%s%s", field->name, problem.pointer);
        return problem;
    }
    return (kl_problem){0};
}

void *kl_read(kelson_json json, const kelson_field *fields, kl_arena *arena, kl_problem *problem) {
    size_t size = fields ? fields->size_of_struct : 0;
    char *made = memset(kl_take(arena, size), 0, size);
    *problem = read_object(json, fields, made, arena);
    return problem->message ? NULL : made;
}

bool kelson_read(kelson_json json, const kelson_field *fields, void *into, const char **why) {
    kl_problem problem;
    void *made = kl_read(json, fields, &kl_scratch, &problem);
    if (made) memcpy(into, made, fields->size_of_struct);
    else if (why) *why = kelson_format("at '%s': %s", problem.pointer, problem.message);
    return made != NULL;
}

// ---- Writing ------------------------------------------------------------------------------------

static const char *value_text(const kelson_field *field, const void *from) {
    if (inner_fields(field)) return kelson_write(inner_fields(field), from);
    if (field->choices && field->type != KELSON_TYPE_STRING) {
        for (uint32_t place = 0; field->choices[place]; place++)
            if (place == *(const uint32_t *)from) return kelson_quote(field->choices[place]);
        kl_misuse("the value of field '%s' is not one of its choices", field->name);
    }
    switch (field->type) {
    case KELSON_TYPE_BOOL: return *(const bool *)from ? "true" : "false";
    case KELSON_TYPE_I32: return number_text(*(const int32_t *)from);
    case KELSON_TYPE_U32: return number_text(*(const uint32_t *)from);
    case KELSON_TYPE_I64: return kelson_format("%" PRId64, *(const int64_t *)from);
    case KELSON_TYPE_U64: return kelson_format("%" PRIu64, *(const uint64_t *)from);
    case KELSON_TYPE_DOUBLE: return number_text(*(const double *)from);
    case KELSON_TYPE_STRING: return kelson_quote(*(const char *const *)from);
    case KELSON_TYPE_AMOUNT: {
        const kelson_amount *amount = from;
        return kelson_format(amount->is_percent ? "\"%u%%\"" : "%u", amount->number);
    }
    case KELSON_TYPE_DURATION: {
        uint64_t ms = ((const kelson_duration *)from)->ms;
        size_t unit = ms ? 0 : 2;
        while (ms % units[unit].ms) unit++;
        return kelson_format("\"%" PRIu64 "%s\"", ms / units[unit].ms, units[unit].name);
    }
    default: {
        const kelson_json *json = from;
        return json->text ? kl_copy(&kl_scratch, json->text, json->size) : "null";
    }
    }
}

const char *kelson_write(const kelson_field *fields, const void *from) {
    kelson_text json = {0};
    kelson_append(&json, "{");
    EACH_FIELD(field, fields) {
        const char *value = value_text(field, (const char *)from + field->offset);
        kelson_append(&json, "%s%s:%s", field == fields ? "" : ",", kelson_quote(field->name),
                      value);
    }
    kelson_append(&json, "}");
    return json.chars;
}

// ---- Schemas ------------------------------------------------------------------------------------

static void put_properties(kelson_text *out, const kelson_field *fields);

// Adds a keyword to the object that is being written, unless its value is NULL.
static void put(kelson_text *out, const char *keyword, const char *json) {
    if (!json) return;
    const char *comma = out->chars[out->size - 1] == '{' ? "" : ",";
    kelson_append(out, "%s%s:%s", comma, kelson_quote(keyword), json);
}

static void put_text(kelson_text *out, const char *keyword, const char *text) {
    if (text) put(out, keyword, kelson_quote(text));
}

static void put_range(kelson_text *out, const kelson_field *field) {
    range allowed = range_of(field);
    if (__builtin_isfinite(allowed.min)) put(out, "minimum", number_text(allowed.min));
    if (__builtin_isfinite(allowed.max)) put(out, "maximum", number_text(allowed.max));
}

static void put_type(kelson_text *out, const kelson_field *field) {
    if (inner_fields(field)) {
        put_text(out, "type", "object");
        put(out, "additionalProperties", "false");
        put_properties(out, inner_fields(field));
    } else if (field->choices || field->type == KELSON_TYPE_STRING) {
        put_text(out, "type", "string");
        put_text(out, "format", field->format);
        if (field->choices) put(out, "enum", kl_list_of(field->choices));
    } else if (field->type == KELSON_TYPE_DURATION) {
        put_text(out, "type", "string");
        put_text(out, "format", "duration");
    } else if (field->type == KELSON_TYPE_AMOUNT) {
        put(out, "type", "[\"integer\",\"string\"]");
        put_text(out, "pattern", "^(100|[1-9]?[0-9])%$");
        put_range(out, field);
    } else if (field->type == KELSON_TYPE_BOOL) {
        put_text(out, "type", "boolean");
    } else if (field->type == KELSON_TYPE_JSON) {
        for (kelson_item it = {0}; kelson_json_next(kelson_json_of(field->schema), &it);)
            put(out, kelson_json_string(it.key),
                kl_copy(&kl_scratch, it.value.text, it.value.size));
    } else {
        put_text(out, "type", field->type == KELSON_TYPE_DOUBLE ? "number" : "integer");
        put_range(out, field);
    }
}

// A slip in a table is told at the build, and not to whoever first writes a manifest.
static void check(const kelson_field *field, const kelson_field *first) {
    if (field->size_of_struct != first->size_of_struct)
        kl_misuse("fields '%s' and '%s' belong to different structs", first->name, field->name);
    bool takes_choices = field->type == KELSON_TYPE_STRING || field->type == KELSON_TYPE_U32 ||
                         field->type == KELSON_TYPE_I32;
    if (field->choices && !takes_choices)
        kl_misuse("field '%s' has choices, so it must be a string or an enum", field->name);
    if (!field->by_default) return;
    kl_problem problem;
    if (!kl_read((kelson_json){0}, (kelson_field[]){*field, {0}}, &kl_scratch, &problem))
        kl_misuse("invalid default for '%s': %s", problem.pointer + 1, problem.message);
}

static void put_properties(kelson_text *out, const kelson_field *fields) {
    kl_list required = {0};
    put(out, "properties", "{");
    EACH_FIELD(field, fields) {
        check(field, fields);
        put(out, field->name, "{");
        put_type(out, field);
        put_text(out, "description", field->description);
        put(out, "default", default_of(field));
        kelson_append(out, "}");
        if (!field->is_optional && !default_of(field))
            *KL_PUSH(&required, const char *) = field->name;
    }
    kelson_append(out, "}");
    if (!required.count) return;
    *KL_PUSH(&required, const char *) = NULL;
    put(out, "required", kl_list_of(required.items));
}

static void put_constraints(kelson_text *out, const kelson_constraint *all) {
    put(out, "x-kelson-constraints", "[");
    for (const kelson_constraint *it = all; it->rule; it++) {
        kelson_append(out, it == all ? "{" : ",{");
        put_text(out, "attribute", it->attribute);
        if (it->text) put_text(out, it->rule, it->text);
        else put(out, it->rule, it->is_flag ? "true" : kelson_format("%d", it->tasks));
        kelson_append(out, "}");
    }
    kelson_append(out, "]");
}

static void put_kind(kelson_text *out, const kelson_kind *kind) {
    if (!kind->tend) kl_misuse("the kind '%s' has no .tend", kind->name);
    if (kind->kept_bytes > 100 << 10)
        kl_misuse(".kept_bytes of kind '%s' must be at most 100 KiB", kind->name);
    put_text(out, "kind", kind->name);
    put(out, "templates", "[\"\"]");
    EACH_FIELD(field, kind->fields)
        if (field->is_count) put_text(out, "count", kelson_format("/%s", field->name));
    put(out, "schema", "{");
    put_text(out, "$schema", "https://json-schema.org/draft/2020-12/schema");
    put_text(out, "$ref", "urn:kelson:template");
    put_text(out, "title", kind->name);
    put_text(out, "description", kind->description);
    put_text(out, "type", "object");
    put(out, "unevaluatedProperties", "false");
    if (kind->restarts_in_place) put(out, "x-kelson-restart-in-place", "true");
    if (kind->autoscales) put(out, "x-kelson-autoscale", "true");
    if (kind->is_per_agent) put(out, "x-kelson-per-agent", "true");
    if (kind->constraints) put_constraints(out, kind->constraints);
    put_properties(out, kind->fields);
    kelson_append(out, "}");
}

const char *kl_describe(void) {
    const kelson_framework *framework = &kelson_this_framework;
    kelson_text out = {0};
    kelson_append(&out, "{");
    put_text(&out, "name", framework->name);
    put_text(&out, "version", framework->version);
    put(&out, "kinds", "[");
    for (const kelson_kind *kind = framework->kinds; kind && kind->name; kind++) {
        kelson_append(&out, kind == framework->kinds ? "{" : ",{");
        put_kind(&out, kind);
        kelson_append(&out, "}");
    }
    kelson_append(&out, "]");
    if (framework->config) {
        put(&out, "configSchema", "{");
        // A Framework without a config has null, and that is checked too.
        bool takes_null = can_be_empty(framework->config);
        put(&out, "type", takes_null ? "[\"object\",\"null\"]" : "\"object\"");
        put(&out, "additionalProperties", "false");
        put_properties(&out, framework->config);
        kelson_append(&out, "}");
    }
    kelson_append(&out, "}");
    return out.chars;
}
