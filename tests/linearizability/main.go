// Checks with Porcupine whether a history of reads, writes and compare-and-set is linearizable.
//
// It reads one operation in JSON from each line of its input, and prints "linearizable" or the keys that are not.
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"math"
	"os"
	"sort"
	"time"

	"github.com/anishathalye/porcupine"
)

// An operation without a reply has no end: it may take effect at any later time, or never.
type operation struct {
	Key      string
	Kind     string // "read", "write" or "swap"
	Expected string // what a swap compares with
	Value    string // what is written, or what was read; a missing key is empty
	Swapped  bool
	Begin    int64
	End      *int64
}

var register = porcupine.Model{
	Init: func() any { return "" },
	Step: func(state, input, _ any) (bool, any) {
		op := input.(operation)
		switch {
		case op.Kind == "read":
			return op.Value == state, state
		case op.Kind == "write":
			return true, op.Value
		case op.Expected == state:
			return op.End == nil || op.Swapped, op.Value
		default:
			return !op.Swapped, state
		}
	},
}

func main() {
	byKey := map[string][]porcupine.Operation{}
	for input := json.NewDecoder(os.Stdin); input.More(); {
		var op operation
		if err := input.Decode(&op); err != nil {
			log.Fatalf("cannot read an operation: %v", err)
		}
		end := int64(math.MaxInt64)
		if op.End != nil {
			end = *op.End
		}
		byKey[op.Key] = append(byKey[op.Key], porcupine.Operation{Input: op, Call: op.Begin, Return: end})
	}
	var wrong, undecided []string
	for key, history := range byKey {
		switch porcupine.CheckOperationsTimeout(register, history, 20*time.Second) {
		case porcupine.Illegal:
			wrong = append(wrong, key)
		case porcupine.Unknown:
			undecided = append(undecided, key)
		}
	}
	sort.Strings(wrong)
	switch {
	case len(wrong) > 0:
		fmt.Printf("not linearizable: %d of %d keys, %v\n", len(wrong), len(byKey), wrong)
	case len(undecided) > 0:
		log.Fatalf("cannot decide in time for the keys %v", undecided)
	default:
		fmt.Println("linearizable")
	}
}
