
replace github.com/google/go-cmp => ./cmd/samara-agent/stubs/gocmp
replace github.com/davecgh/go-spew => ./cmd/samara-agent/stubs/gospew
replace github.com/anacrolix/envpprof => ./cmd/samara-agent/stubs/envpprof
