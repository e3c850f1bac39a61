package main

import (
	"context"
	"errors"
	"slices"
	"strings"

	"go.opentelemetry.io/collector/component"
	"go.opentelemetry.io/collector/extension"
)

// headerAuth is an authenticator for receivers that requires one value in the header Authorization.
type headerAuth struct {
	component.StartFunc
	component.ShutdownFunc
	expected string
}

type headerConfig struct {
	Authorization string `mapstructure:"authorization"`
}

func (h headerAuth) Authenticate(ctx context.Context, headers map[string][]string) (context.Context, error) {
	for name, values := range headers {
		if strings.EqualFold(name, "authorization") && slices.Equal(values, []string{h.expected}) {
			return ctx, nil
		}
	}
	return ctx, errors.New("wrong or missing authorization")
}

func headerFactory() extension.Factory {
	create := func(_ context.Context, _ extension.Settings, config component.Config) (extension.Extension, error) {
		return headerAuth{expected: config.(*headerConfig).Authorization}, nil
	}
	defaults := func() component.Config { return &headerConfig{} }
	return extension.NewFactory(component.MustNewType("header"), defaults, create, component.StabilityLevelDevelopment)
}
