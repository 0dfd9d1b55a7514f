// Enhances the lists of buckets and objects: closes row menus, and shows the file icon where a preview fails.

const openMenu = () => document.querySelector("details.menu[open]");

addEventListener("click", (event) => {
  const menu = openMenu();
  if (menu && !menu.contains(event.target)) menu.open = false;
});

addEventListener("keydown", (event) => {
  const menu = openMenu();
  if (menu && event.key === "Escape") {
    menu.open = false;
    menu.querySelector("summary").focus();
  }
});

for (const image of document.querySelectorAll(".thumbnail img")) {
  const settle = () => image.decode().then(() => image.parentElement.classList.add("loaded"), () => image.remove());
  if (image.complete) settle();
  else for (const type of ["load", "error"]) image.addEventListener(type, settle);
}
