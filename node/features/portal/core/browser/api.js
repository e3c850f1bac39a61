// Starts Scalar on the page of an API. This script runs before Scalar's.
"use strict";

// Otherwise Scalar's parser tries `eval`, which the page's policy refuses and reports.
globalThis.__zod_globalConfig = { jitless: true };

(() => {
  // Scalar prepares a whole description before it shows anything, which takes seconds above these sizes.
  const QUICK_CHARACTERS_MAX = 500_000;
  const QUICK_PATHS_MAX = 250;
  const METHODS = ["get", "head", "post", "put", "patch", "delete", "options", "trace"];
  const SAMPLES = new Map([
    ["date", "2030-01-31"],
    ["date-time", "2030-01-31T12:00:00Z"],
    ["duration", "PT1H"],
    ["email", "name@example.com"],
    ["hostname", "example.com"],
    ["ipv4", "192.0.2.1"],
    ["ipv6", "2001:db8::1"],
    ["time", "12:00:00Z"],
    ["uri", "https://example.com/"],
    ["uuid", "123e4567-e89b-42d3-a456-426614174000"],
  ]);

  const root = document.getElementById("reference");
  const progress = document.getElementById("progress");
  const notice = document.getElementById("excerpt");
  const dark = matchMedia("(prefers-color-scheme: dark)");

  async function start() {
    progress.textContent = "Loading the operations…";
    const scalarLoaded = new Promise((resolve) => addEventListener("DOMContentLoaded", resolve));
    const response = await fetch(root.dataset.description);
    if (!response.ok) throw new Error(`the description has status ${response.status}`);
    const text = await response.text();
    const description = JSON.parse(text);
    const wanted = linkedOperation(description);
    askForTokens(description.components?.securitySchemes ?? {});
    await scalarLoaded;
    const isLarge = text.length > QUICK_CHARACTERS_MAX || Object.keys(description.paths ?? {}).length > QUICK_PATHS_MAX;
    // Scalar keeps the visible operation in the address, so a reload is no request to see it alone.
    const isReload = performance.getEntriesByType("navigation")[0]?.type === "reload";
    if (wanted && isLarge && !isReload) {
      showAlone(description, wanted);
    } else {
      if (wanted) history.replaceState(null, "", anchor(wanted));
      show(description, {});
    }
  }

  // Search results name an operation by its method and path. Scalar's own links put a tag before these.
  function linkedOperation(description) {
    const [, name, path] = percentDecoded(location.hash).match(/^#(?:tag\/[^/]*\/)?([A-Z]+)(\/.*)$/) ?? [];
    const method = name?.toLowerCase();
    const operation = description.paths?.[path]?.[method];
    return operation && { method, path, operation };
  }

  function anchor({ method, path, operation }) {
    const tag = operation.tags?.length ? `tag/${tagSlug({ name: operation.tags[0] })}/` : "";
    return `#${encodeURI(tag + method.toUpperCase() + path)}`;
  }

  function tagSlug({ name }) {
    return String(name).replace(/[\s/#%?]/g, "-");
  }

  function showAlone(description, wanted) {
    notice.hidden = false;
    notice.querySelector("button").addEventListener("click", () => location.reload());
    addEventListener("hashchange", () => linkedOperation(description) && location.reload());
    root.classList.add("alone");
    show(excerpt(description, wanted), { showSidebar: false, hideSearch: true, hideModels: true, urlRouting: false });
  }

  // Returns a description with one operation. In a published description, every reference names a whole component.
  function excerpt({ openapi, info, servers, paths, components }, { method, path, operation }) {
    const shared = Object.entries(paths[path]).filter(([key]) => !METHODS.includes(key));
    const item = { ...Object.fromEntries(shared), [method]: { ...operation, tags: [] } };
    const used = new Map([["securitySchemes", components.securitySchemes]]);
    for (const pending = [item]; pending.length; ) {
      const value = pending.pop();
      if (value instanceof Object) {
        for (const child of Object.values(value)) pending.push(child);
        continue;
      }
      const [section, name] = referenced(value);
      const target = components[section]?.[name];
      if (target === undefined || used.get(section)?.[name] === target) continue;
      used.set(section, { ...used.get(section), [name]: target });
      pending.push(target);
    }
    return { openapi, info: { ...info, description: "" }, servers, paths: { [path]: item }, components: Object.fromEntries(used) };
  }

  // Returns the section and the name of a component, if a value is a reference.
  function referenced(value) {
    const [, section, key] = String(value).match(/^#\/components\/(\w+)\/(.*)$/) ?? [];
    return section ? [section, percentDecoded(key).replaceAll("~1", "/").replaceAll("~0", "~")] : [];
  }

  // Unlike `decodeURIComponent`, this accepts any text.
  function percentDecoded(text) {
    return new URLSearchParams(`text=${text.replace(/[+&]/g, encodeURIComponent)}`).get("text");
  }

  // The page may not reach an authorization server, so Scalar's forms for OAuth could only fail.
  function askForTokens(schemes) {
    for (const [name, { type }] of Object.entries(schemes)) {
      if (type !== "oauth2" && type !== "openIdConnect") continue;
      schemes[name] = { type: "http", scheme: "bearer", description: "An OAuth access token. The download describes how to get one." };
    }
  }

  // In the sample of a body, Scalar writes "" for any string without an example, which its format forbids.
  function addSamples(content) {
    for (const pending = [content]; pending.length; ) {
      const value = pending.pop();
      for (const [key, child] of Object.entries(value)) if (child instanceof Object && key !== "parameters") pending.push(child);
      const hasSample = ["const", "default", "enum", "example", "examples"].some((key) => value[key] != null);
      if (value.type === "string" && SAMPLES.has(value.format) && !hasSample) value.example = SAMPLES.get(value.format);
    }
  }

  // In a narrow window, a response appears below its request, out of sight. Its heading has its status and duration.
  let lastHeading;
  function revealResponse() {
    const section = root.querySelector("[role=dialog] .response-section-content")?.parentElement;
    const heading = section?.firstElementChild.textContent;
    if (heading !== lastHeading && /\d/.test(heading)) section.scrollIntoView({ block: "start" });
    lastHeading = heading;
  }

  // Scalar adds a second main landmark, has controls with incomplete roles, and a placeholder that looks like a key.
  function repair() {
    const set = (selector, name, value) => root.querySelectorAll(selector).forEach((element) => element.setAttribute(name, value));
    set("main:not([role])", "role", "region");
    set('[role="combobox"]:not([aria-expanded])', "aria-expanded", "false");
    set('button[role="none"]', "role", "button");
    set(".cm-content:not([aria-label])", "aria-label", "Body");
    set(".cm-content:not([tabindex])", "tabindex", "0");
    for (const button of root.querySelectorAll('[aria-label="Copy code"][aria-controls]')) button.removeAttribute("aria-controls");
    set('input[placeholder^="QUxM"]', "placeholder", "Paste your key");
  }

  function show(content, options) {
    const nowhere = `${location.origin}/none`;
    addSamples(content);
    Scalar.createApiReference(root, {
      content,
      // Each of these would call a service of Scalar's makers, or link to one.
      agent: { disabled: true },
      externalUrls: { apiBaseUrl: nowhere, dashboardUrl: nowhere, proxyUrl: nowhere, registryUrl: nowhere },
      hideClientButton: true,
      mcp: { disabled: true },
      proxyUrl: "",
      showDeveloperTools: "never",
      telemetry: false,
      withDefaultFonts: false,

      documentDownloadType: "none",
      forceDarkModeState: dark.matches ? "dark" : "light",
      generateTagSlug: tagSlug,
      hideDarkModeToggle: true,
      hideTestRequestButton: !root.dataset.origin,
      onLoaded: () => (progress.textContent = ""),
      orderRequiredPropertiesFirst: false,
      orderSchemaPropertiesBy: "preserve",
      persistAuth: false,
      theme: "none",
      ...options,
    });
  }

  new MutationObserver(repair).observe(root, { childList: true, subtree: true });
  new MutationObserver(revealResponse).observe(root, { childList: true, subtree: true });

  dark.addEventListener("change", () => {
    document.body.classList.toggle("dark-mode", dark.matches);
    document.body.classList.toggle("light-mode", !dark.matches);
  });

  start().catch((error) => {
    progress.textContent = `The operations cannot be shown: ${error.message}. Reload the page, or download the description.`;
  });
})();
