//go:build !wasip1

package wit

import (
	"encoding/json/jsontext"
	"encoding/json/v2"
	"fmt"
)

// Harness takes a call of an import as a line of the harness, and returns its result. It is set
// while a scenario is played.
var Harness func(line []byte) jsontext.Value

// Call calls an import through the harness.
func Call[T any](name string, arguments ...any) (result T) {
	for i, argument := range arguments {
		// They would be base64 otherwise.
		if bytes, ok := argument.([]byte); ok {
			numbers := make([]int, len(bytes))
			for j, b := range bytes {
				numbers[j] = int(b)
			}
			arguments[i] = numbers
		}
	}
	line, err := json.Marshal(map[string]any{"import": name, "arguments": arguments})
	if err == nil {
		// This takes good-generation for GoodGeneration, too.
		err = json.Unmarshal(Harness(line), &result, json.MatchCaseInsensitiveNames(true))
	}
	if err != nil {
		panic(fmt.Errorf("%s: %w", name, err))
	}
	return result
}

// UnmarshalJSON reads null, or the value.
func (o *Option[T]) UnmarshalJSON(text []byte) error {
	if o.isSome = jsontext.Value(text).Kind() != 'n'; !o.isSome {
		return nil
	}
	bytes, ok := any(&o.value).(*[]byte)
	if !ok {
		return json.Unmarshal(text, &o.value)
	}
	var numbers []int
	err := json.Unmarshal(text, &numbers)
	for _, number := range numbers {
		*bytes = append(*bytes, byte(number))
	}
	return err
}

// UnmarshalJSON reads an array of two.
func (t *Tuple2[A, B]) UnmarshalJSON(text []byte) error {
	var parts [2]jsontext.Value
	if err := json.Unmarshal(text, &parts); err != nil {
		return err
	}
	if err := json.Unmarshal(parts[0], &t.F0); err != nil {
		return err
	}
	return json.Unmarshal(parts[1], &t.F1)
}

// MarshalJSON writes {"ok": …} or {"err": …}.
func (r Result[T, E]) MarshalJSON() ([]byte, error) {
	if r.tag == ResultErr {
		return json.Marshal(map[string]E{"err": r.err})
	}
	return json.Marshal(map[string]T{"ok": r.ok})
}
