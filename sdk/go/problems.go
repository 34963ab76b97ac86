package kelson

import (
	"encoding/json/jsontext"
	"fmt"
)

// Validator is a [Spec] that refuses what tags cannot.
type Validator interface {
	// Validate returns what is wrong. whole is all of the specification, the template included.
	Validate(whole map[string]any) []Problem
}

// ChangeValidator is a [Spec] of which something cannot change.
type ChangeValidator interface {
	// ValidateChange returns what must stay as in the specification before, so that kelson plan
	// tells and the commit is not accepted. before points to a struct of the same type. It is not
	// asked of every change: Tend has the last word.
	ValidateChange(before Spec) []Problem
}

// Problem is something that is wrong with a specification. [Path.Problemf] makes one.
type Problem struct {
	// Pointer becomes file, line and column.
	Pointer Path `json:"pointer"`
	// Message says what is wrong and what to do.
	Message string `json:"message"`
}

// Path is a place in a specification; the zero value is all of it.
//
//	kelson.Field("ports").Item(0).Field("name").Problemf("must not be %q", name)
type Path string

// Field returns the place of a field of the specification, by its name in manifests.
func Field(name string) Path { return Path("").Field(name) }

// Field returns the place of a field or key of what is here.
func (p Path) Field(name string) Path { return Path(jsontext.Pointer(p).AppendToken(name)) }

// Item returns the place of an item of the list that is here, from 0.
func (p Path) Item(index int) Path { return p.Field(fmt.Sprint(index)) }

// Problemf says what is wrong here, and what to do.
func (p Path) Problemf(format string, args ...any) Problem {
	return Problem{p, fmt.Sprintf(format, args...)}
}

func (f *Framework) validate(kind string, text, before []byte) (problems []Problem) {
	spec, err := f.read(kind, text)
	if err != nil {
		return []Problem{err.(*decodeError).Problem}
	}
	var whole object
	if validator, ok := spec.(Validator); ok && decode(text, &whole) == nil {
		problems = validator.Validate(whole)
	}
	validator, ok := spec.(ChangeValidator)
	if !ok || len(problems) > 0 || jsontext.Value(before).Kind() != '{' {
		return problems
	}
	old, err := f.read(kind, before)
	if err != nil {
		// What this version cannot read must be free to change.
		return nil
	}
	return validator.ValidateChange(old)
}
