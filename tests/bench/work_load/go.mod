module work_load

go 1.27

require (
	github.com/andybalholm/brotli v1.3.0
	github.com/klauspost/compress v1.20.5
)
