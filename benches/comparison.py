"""Selects the builds that a benchmark measures, and prints their results side by side."""


def builds(baseline, new):
    """Returns the binaries to measure. A baseline of `-` selects only the new build."""
    return [new] if baseline == "-" else [baseline, new]


def print_comparison(results):
    """Prints a Markdown table. `results` has one dictionary of measurements per build."""
    columns = ["Baseline", "New", "Ratio"] if len(results) == 2 else ["Result"]
    print(f"| Measurement | {' | '.join(columns)} |\n|---|{'---|' * len(columns)}")
    for name in results[0]:
        values = [result[name] for result in results]
        cells = [f"{value:.0f}" if value >= 100 else f"{value:.3g}" for value in values]
        if len(values) == 2:
            cells.append(f"{values[1] / values[0]:.2f}" if values[0] else "")
        print(f"| {name} | {' | '.join(cells)} |")
