// Labels the cells of tables with three or more columns, which manual.css stacks on narrow screens.
for (const table of document.querySelectorAll("main table")) {
    const headings = [...table.querySelectorAll("th")].map((cell) => cell.textContent);
    if (headings.length < 3) continue;
    table.classList.add("wide");
    for (const cell of table.querySelectorAll("td")) {
        if (headings[cell.cellIndex]) cell.dataset.heading = headings[cell.cellIndex];
    }
}
