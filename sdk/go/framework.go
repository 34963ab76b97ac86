package kelson

import (
	"errors"
	"fmt"
	"reflect"

	"github.com/kelson/kelson/sdk/go/internal/exported"
	"github.com/kelson/kelson/sdk/go/internal/wit"
)

// Framework is a name, kinds, and what else a scheduler has.
type Framework struct {
	// Name is 1 to 63 of a-z, 0-9 and -.
	Name string
	// Version is for people.
	Version string
	// Kinds are the manifest kinds that it handles.
	Kinds []Kind
	// Config is a zero value of the struct that spec.config of the Framework is, with the tags of a
	// [Spec]; [Seat.Config] reads it. Nil: it takes none.
	Config any
	// Calls are verbs that change something and are about no single workload.
	Calls map[string]Verb
	// Queries are verbs that only read and are about no single workload.
	Queries map[string]Verb
}

// Kind is one manifest kind.
type Kind struct {
	// Spec is a zero value of the struct that its manifests are read into. The kind has the name of
	// that type.
	Spec Spec
	// Doc says what the kind is for; editors show it.
	Doc string
	// Count is the JSON name of the field that says how many tasks are to run, for kelson status.
	Count string
	// PerAgent has its workloads looked at whenever agents change; [Slots.PerAgent] needs that.
	PerAgent bool
	// Constraints hold for the tasks of each of its workloads, beside those of the manifest.
	Constraints []Constraint
	// KeptBytes is how much one look may keep, where that is more than 2,048; 200 KiB at the most.
	KeptBytes int
	// KeptForm counts the forms that its kept values have had; raise it with a [Migrator].
	KeptForm uint32
	// RestartsInPlace has agents restart its failed tasks, even without a control plane.
	RestartsInPlace bool
	// Autoscales lets manifests have autoscale, which then sets the field that Count names.
	Autoscales bool
}

// Spec is the specification of a kind: a struct whose fields stand beside those of a task template
// (run, resources, ports and so on), which it need not know.
//
// The schema comes from the tags of its exported fields:
//
//	json:"name"          the name in manifests
//	doc:"A sentence."    what editors show
//	default:"30s"        text as it is; anything else as JSON
//	min:"0" max:"1000"   bounds of a number, or of the length of a text, slice or map
//	enum:"red,blue"      the texts to choose among
//	pattern:"^[a-z]+$"   a regular expression for a text
//	format:"bytes"       one of wit/schemas/formats.json
//
// A field is required unless it has a default, is a pointer, slice or map, has omitzero or
// omitempty, or is a struct of such fields. A [time.Duration] is written as 90s or 1m30s.
//
// A Spec may be a [Validator], [ChangeValidator], [Giver], [Migrator], [Hearer], [Caller] and
// [Querier] too. Its methods must not change it: it is read once for each generation, or again
// whenever memory was dropped.
type Spec interface {
	// Tend says all that is wanted for one workload, whenever something about it has changed. What
	// it starts, ends, forgets and keeps becomes true together or not at all. With an error the
	// workload is Degraded with that message; what was asked for until then holds.
	Tend(work *Work) error
}

// Giver is a [Spec] that gives variables to tasks as it starts them, by [Demand.Env].
type Giver interface {
	// Variables returns their names, so that manifests may write ${NAME}.
	Variables() []string
}

// Export makes the component of a framework. Call it once, in func init: main is never run.
func Export(framework *Framework) {
	exported.Scheduler = framework.NewInstance()
}

// NewInstance returns a scheduler that remembers nothing. It is for package kelsontest.
func (f *Framework) NewInstance() wit.Scheduler {
	return newInstance(f)
}

// structOf returns the type of a value, or that of what it points to.
func structOf(value any) reflect.Type {
	t := reflect.TypeOf(value)
	if t != nil && t.Kind() == reflect.Pointer {
		return t.Elem()
	}
	return t
}

func (k Kind) name() string { return structOf(k.Spec).Name() }

// blank returns a new specification, with the methods of both the struct and its pointer.
func (k Kind) blank() Spec { return reflect.New(structOf(k.Spec)).Interface().(Spec) }

func (k Kind) describe() (object, error) {
	schema, err := rootSchema(k.Spec)
	if err != nil {
		return nil, err
	}
	delete(schema, "additionalProperties")
	schema["$ref"], schema["unevaluatedProperties"] = "urn:kelson:template", false
	if k.Doc != "" {
		schema["description"] = k.Doc
	}
	if k.RestartsInPlace {
		schema["x-kelson-restart-in-place"] = true
	}
	if k.Autoscales {
		schema["x-kelson-autoscale"] = true
	}
	if k.PerAgent {
		schema["x-kelson-per-agent"] = true
	}
	if len(k.Constraints) > 0 {
		schema["x-kelson-constraints"] = describeConstraints(k.Constraints)
	}
	kind := object{"kind": k.name(), "schema": schema, "templates": []string{""}}
	if k.Count != "" {
		if schema["properties"].(object)[k.Count] == nil {
			return nil, fmt.Errorf("%s: Count is %q, which is not a JSON field name", k.name(), k.Count)
		}
		kind["count"] = "/" + k.Count
	}
	return kind, nil
}

func (f *Framework) describe() (any, error) {
	kinds := make([]object, len(f.Kinds))
	for i, kind := range f.Kinds {
		described, err := kind.describe()
		if err != nil {
			return nil, err
		}
		kinds[i] = described
	}
	description := object{"name": f.Name, "version": f.Version, "kinds": kinds}
	if f.Config != nil {
		schema, err := rootSchema(f.Config)
		if err != nil {
			return nil, err
		}
		if schema["required"] == nil {
			// One that is absent may be checked as null.
			schema["type"] = []string{"object", "null"}
		}
		description["configSchema"] = schema
	}
	return description, nil
}

// read returns a specification of the kind with this name; nil where there is no such kind.
func (f *Framework) read(name string, text []byte) (Spec, error) {
	for _, kind := range f.Kinds {
		if kind.name() == name {
			spec := kind.blank()
			return spec, decode(text, spec)
		}
	}
	return nil, nil
}

func (f *Framework) variables(kind string, text []byte) (any, error) {
	spec, err := f.read(kind, text)
	if spec == nil || err != nil {
		// With an empty list, each ${NAME} would be told as a problem beside the true one.
		return nil, errors.New("the specification cannot be read")
	}
	var names []string
	if giver, ok := spec.(Giver); ok {
		names = giver.Variables()
	}
	return object{"variables": names}, nil
}
