package kelson

import (
	"errors"
	"strconv"
	"strings"
)

// Amount is a number of tasks or a share of all; manifests write 2 or "25%".
type Amount struct {
	// Number is how many tasks, or how many hundredths of them.
	Number int
	// IsPercent tells which.
	IsPercent bool
}

// FloorOf returns the amount of so many tasks, a part of one counted as none.
func (a Amount) FloorOf(tasks int) int {
	if a.IsPercent {
		return tasks * a.Number / 100
	}
	return a.Number
}

// CeilOf returns the amount of so many tasks, a part of one counted as a whole.
func (a Amount) CeilOf(tasks int) int {
	if a.IsPercent {
		return (tasks*a.Number + 99) / 100
	}
	return a.Number
}

// MarshalJSON writes it as manifests do.
func (a Amount) MarshalJSON() ([]byte, error) {
	if a.IsPercent {
		return []byte(`"` + strconv.Itoa(a.Number) + `%"`), nil
	}
	return []byte(strconv.Itoa(a.Number)), nil
}

// UnmarshalJSON reads it as manifests write it.
func (a *Amount) UnmarshalJSON(text []byte) error {
	digits, isPercent := strings.CutSuffix(strings.TrimPrefix(string(text), `"`), `%"`)
	number, err := strconv.Atoi(digits)
	if err != nil || number < 0 || isPercent && number > 100 {
		return errors.New(`write a number, or a percentage such as "25%"`)
	}
	*a = Amount{number, isPercent}
	return nil
}

// JSONSchema makes it a [Schemer].
func (Amount) JSONSchema() map[string]any {
	return object{
		"type":    []string{"integer", "string"},
		"minimum": 0,
		"maximum": 100_000,
		"pattern": "^(100|[1-9]?[0-9])%$",
	}
}
