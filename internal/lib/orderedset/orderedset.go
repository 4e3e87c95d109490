// Package orderedset treats a short slice as a set that keeps the order in which its values were added.
package orderedset

import "slices"

// Add appends the values that a list does not have.
func Add[T comparable](list []T, values ...T) []T {
	for _, v := range values {
		if !slices.Contains(list, v) {
			list = append(list, v)
		}
	}
	return list
}
